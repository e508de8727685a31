"""Kafka's wire format: messages, frames and record batches. Imports no other package of this project.

`messages/` declares the messages, with one file for each API.
"""
