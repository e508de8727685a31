#!/bin/bash
# Runs a story on a machine that has several others in its network, and ends all of them with it.
#
#     unshare --net --mount --pid --fork --kill-child --mount-proc tests/machines/hosts.sh FOLDER STORY HOST...
#
# Each host is a network namespace with its own /etc, /opt and /var/lib, and a home folder for `ssh` and `scp`, which
# stand-ins do. `systemctl` is tests/machines/systemctl.py. Needs root, and changes nothing outside FOLDER.
set -euo pipefail
folder=$1 story=$2
shift 2
here=$(dirname "$(realpath "$0")")
export PROJECT=$(realpath "$here/../..") HOSTS=$folder
PATH=$PATH:/usr/sbin:/sbin

start_host() {
    local name=$1 number=$2 root=$folder/$1
    mkdir -p "$root"/{home,opt,lib/kraft,disk,bin,etc/systemd/system}
    cp -a /etc/{passwd,group,nsswitch.conf,login.defs,localtime,ssl,ld.so.cache} "$root/etc/" 2>/dev/null || true
    mkfifo "$root/started"
    unshare --net --mount --uts bash -c "
        mount --bind '$root/etc' /etc && '$here/cover_opt.sh' '$root/opt' && mount --bind '$root/lib' /var/lib &&
        mount --bind '$root/disk' /var/lib/kraft &&
        hostname '$name' && ip link set lo up && echo \$\$ >'$root/started' && exec sleep infinity" </dev/null &
    read -r pid <"$root/started"
    echo "$pid" >"$root/pid"
    ip link add "v$number" type veth peer name eth0 netns "$pid"
    ip link set "v$number" master hosts up
    nsenter --target "$pid" --net ip -batch - <<<"
        addr add 10.213.78.$number/24 dev eth0
        addr add fd00:78::$number/64 dev eth0 nodad
        link set eth0 up"
    printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 %s\n' "$name" >"$root/etc/hosts"  # as Debian's installer has it
    printf '#!/bin/sh\nexec "%s/.venv/bin/python" "%s/systemctl.py" "$@"\n' "$PROJECT" "$here" >"$root/bin/systemctl"
    chmod +x "$root/bin/systemctl"
    [ -n "${REALLY_INSTALL:-}" ] || ln -s "$here/installed" "$root/bin/python3"
}

ip link set lo up
ip link add hosts type bridge
ip link set hosts up
number=0
for name in admin "$@"; do
    start_host "$name" $((++number))
done
for name in admin "$@"; do
    number=0
    for other in admin "$@"; do
        number=$((number + 1))
        [ "$other" = "$name" ] || echo "10.213.78.$number $other" >>"$folder/$name/etc/hosts"
    done
done
for tool in ssh scp; do ln -s "$here/ssh" "$folder/admin/bin/$tool"; done
[ -n "${REALLY_INSTALL:-}" ] || ln -s "$here/installed" "$folder/admin/bin/pip"
cd "$folder/admin/home"
exec nsenter --target "$(cat "$folder/admin/pid")" --net --mount --uts --wd="$PWD" -- \
    env PATH="$folder/admin/bin:$PROJECT/.venv/bin:$PATH" bash -euo pipefail "$story"
