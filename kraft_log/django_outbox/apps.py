"""Names the application. Django stores the label with each migration that it has applied, so it must stay."""

from django.apps import AppConfig


class OutboxConfig(AppConfig):
    name = "kraft_log.django_outbox"
    label = "kraft_outbox"
