"""One address of 0.12.0's manual for each way in which it can have moved, with the address that it must lead to."""

OLD_ADDRESSES = {
    # A page that has gone: without a section, and with one that its successor has or lacks.
    "reference/repair.md": "operate/damage.md",
    "reference/repair.md#the-scrub": "operate/damage.md#the-scrub",
    "reference/repair.md#no-such-section": "operate/damage.md",
    # A section that went to another page than its page did.
    "reference/write-rules.md#the-redo-log": "reference/node-files.md#the-redo-log",
    "reference/repair.md#limits": "reference/guarantees.md#limits",
    # A page that has become a section, and one that went to the changelog.
    "guides/password-rotation.md": "guides/cookbook.md#rotate-a-password-without-downtime",
    "reference/older-releases.md": "CHANGELOG.md",
    # A section of a page that stays.
    "operate/disk-failures.md#a-hole-after-a-power-failure": "operate/damage.md#a-hole-after-a-power-failure",
}
