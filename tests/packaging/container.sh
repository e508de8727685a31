#!/bin/bash
# Runs a command as process 1 of what scripts/container/Dockerfile makes, without a container engine.
#
#     unshare --net --mount --uts --pid --fork --kill-child --mount-proc container.sh FOLDER ENVIRONMENT COMMAND...
#
# ENVIRONMENT is the virtual environment that stands for /opt/kraft. Needs root, and changes nothing else outside FOLDER.
# CONTAINER_USER=UID:GID is Docker's --user.
set -euo pipefail
root=$1 environment=$2
shift 2
project=$(dirname "$(realpath "$0")")/../..
scripts=$project/scripts/container/docker
export PATH=/opt/kraft/bin:/opt/kafka/bin:/usr/sbin:/usr/bin:/sbin:/bin

mkdir -p "$root"/{etc/{kafka/secrets,confluent},opt/{kraft/bin,kafka},var/lib/kafka/data,home}
cp -a /etc/{passwd,group,nsswitch.conf,ld.so.cache} "$root/etc/" 2>/dev/null || true
cp -r "$scripts" "$root/etc/kafka/docker"
cp -r "$scripts" "$root/etc/confluent/docker"
printf '127.0.0.1 localhost\n10.213.79.2 3f1d2c\n' >"$root/etc/hosts"
printf '#!/bin/sh\nexec "%s/bin/python" "$@"\n' "$environment" >"$root/opt/kraft/bin/python"
chmod +x "$root/opt/kraft/bin/python"
ln -s "$environment/bin/kraft" "$root/opt/kraft/bin/kraft"
ln -s "$("$environment/bin/kraft" shims)" "$root/opt/kafka/bin"
chown -R 1000:0 "$root"/{etc/kafka,etc/confluent,var/lib/kafka,home}
chmod -R g=u "$root"/{etc/kafka,etc/confluent,var/lib/kafka,home}

hostname 3f1d2c
ip link set lo up
ip addr add 10.213.79.2/32 dev lo
"$project/tests/machines/cover_opt.sh" "$root/opt"
for folder in etc var/lib; do mount --bind "$root/$folder" "/$folder"; done
cd "$root/home"
# The capability lets the user start an interpreter below /root.
user=${CONTAINER_USER:-1000:1000}
exec setpriv --reuid="${user%:*}" --regid="${user#*:}" --clear-groups \
    --inh-caps=+dac_read_search --ambient-caps=+dac_read_search "$@"
