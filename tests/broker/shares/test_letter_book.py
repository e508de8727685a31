"""The book of dead letters stays small, and knows exactly which letters wait (Q5, Q6)."""

import random

from broker.groups.share.state import ShareState
from broker.shares.letter_book import LetterBook
from wire.codec import decode, encode


def stored_bytes(book):
    return b"".join(encode(book.stored_in(ShareState()), 0))


def reopened(book):
    return LetterBook(decode(ShareState, stored_bytes(book), 0))


def test_the_waiting_letters_are_those_of_a_set_over_many_leaders():
    chance, book, waiting, seals = random.Random(1), LetterBook(ShareState()), set(), {}
    for offset in range(600):
        book.begin_sealing(chance.getrandbits(61), chance.getrandbits(61))
        number, seals[offset] = book.new_seal(offset, b"record")
        if chance.random() < 0.95:  # otherwise its copy has failed
            book.add(number, offset)
            waiting.add(number)
        if waiting and chance.random() < 0.5 and book.can_remove(chosen := chance.choice(sorted(waiting)), 10):
            book.remove(chosen)
            waiting.remove(chosen)
        if chance.random() < 0.05:
            book = reopened(book)
    numbers = [book.read_seal(offset, seal).number for offset, seal in seals.items()]
    assert (set(filter(book.is_waiting, numbers)), book.waiting_count) == (waiting, len(waiting))


def test_q5_letters_with_and_without_a_copy_in_turns_take_few_ranges_and_none_gets_a_copy():
    book = LetterBook(ShareState())
    for offset in range(2_000):
        book.add(offset + 1, offset, has_copy=offset % 2 == 1)
    assert (len(book.waiting), book.waiting_count) == (500, 2_000)
    assert all((one.count, one.lowest_offset % 2) == (1, 1) for one in book.waiting if one.has_copies)


def test_many_letters_and_reasons_take_little_space():
    book = LetterBook(ShareState())
    book.begin_sealing(1, 1)
    for offset in range(2_000):
        book.add(book.new_seal(offset, b"")[0], offset)
    assert len(stored_bytes(book)) < 200
    for offset in range(2_000):
        book.note_reason([offset], f"{offset:500}")
    assert len(stored_bytes(book)) < 17 * 1024
