"""Decides who has sent a request and whether it is allowed: foreign web pages, logins, rights and quotas."""
