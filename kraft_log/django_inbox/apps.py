"""Names the application. Django stores the label with each migration that it has applied, so it must stay."""

from django.apps import AppConfig


class InboxConfig(AppConfig):
    name = "kraft_log.django_inbox"
    label = "kraft_inbox"
