"""The inbox's tables for Django. Once this package is among the `INSTALLED_APPS`, `migrations/` creates them.

from django.db import connection
from kraft_log.inbox import Inbox

inbox = Inbox(connection, "billing")   # and in a shell: kraft work --inbox billing.events:inbox
"""
