# shellcheck shell=bash
# Installs the wheel of the first release on three hosts of hosts.sh, by the steps of that release's manual: it has no
# `kraft init`, no users and no `Type=notify`.
for host in kafka1 kafka2 kafka3; do
    scp first-release/kraft_log-*.whl root@$host:
    ssh root@$host 'python3 -m venv /opt/kraft && /opt/kraft/bin/pip install ./kraft_log-*.whl'
done
ssh root@kafka1 '/opt/kraft/bin/kraft up -n 3 --data-dir formed && /opt/kraft/bin/kraft down --data-dir formed'
for id in 1 2 3; do
    host=kafka$id
    cp -r "$HOSTS/kafka1/home/formed/node-$id/." "$HOSTS/$host/disk"
    mkdir "$HOSTS/$host/etc/kraft"
    {
        grep -vE '^([a-z.]*listeners|controller.quorum.voters|node.directory|log.dirs|metadata.log.dir)=' \
            "$HOSTS/$host/disk/server.properties"
        cat <<SETTINGS
node.directory=/var/lib/kraft
log.dirs=/var/lib/kraft/data
metadata.log.dir=/var/lib/kraft/metadata
controller.quorum.voters=1@kafka1:9093,2@kafka2:9093,3@kafka3:9093
peer.listeners=0.0.0.0:9093
http.listeners=http://0.0.0.0:8082
advertised.http.listeners=http://$host:8082
listeners=PLAINTEXT://0.0.0.0:9092
advertised.listeners=PLAINTEXT://$host:9092
insecure.listeners=true
SETTINGS
    } >"$HOSTS/$host/etc/kraft/server.properties"
    cat >"$HOSTS/$host/etc/systemd/system/kraft.service" <<UNIT
[Service]
ExecStart=/opt/kraft/bin/kraft node -c /etc/kraft/server.properties
LimitNOFILE=65536
UNIT
    ssh root@$host systemctl start kraft
done
