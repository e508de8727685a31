#!/bin/bash
# Mounts a folder over /opt, where a host or a container has its Kraft. Run it in a mount namespace of its own.
#
#     cover_opt.sh FOLDER
#
# The machine's other folders there stay visible, because GitHub's setup-python keeps the interpreter below /opt.
set -euo pipefail
for own in /opt/*; do
    [ -d "$own" ] && [ "$own" != /opt/kraft ] && [ "$own" != /opt/kafka ] || continue
    mkdir -p "$1/${own#/opt/}"
    mount --rbind -o ro "$own" "$1/${own#/opt/}"
done
mount --rbind "$1" /opt
