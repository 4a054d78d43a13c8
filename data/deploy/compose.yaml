# Nine servers on one machine, each in a container with its own volume. Create the configuration in this
# folder first:
#
#   bank init . --config-only --host s1 --host s2 --host s3 --host s4 --host s5 --host s6 --host s7 --host s8 --host s9
#   bank cert renew --host localhost --host 127.0.0.1
#   bank user add shop --role transfer --password --offline
#   sudo chown -R 999 certificates
#   docker compose up -d
#   docker compose run --rm --no-deps s1 found /etc/bank
#   sudo redis-cli -p 7101 --tls --cacert certificates/ca.crt --user shop --askpass TRANSFER 100 1501 8 KEY first
#
# The bank is secured. The second command adds the names by which clients on this machine reach the published ports.
# `found` begins the new bank. Run it this once, and never from a script.
# The user 999 runs the servers. All of them see all keys, which is no loss on one machine.
# They mount this whole folder, because a mount of cluster.toml alone would miss edits that replace the file.
#
# The names of the servers resolve only inside Compose, so the commands of operators run in a container:
#
#   docker compose run --rm --no-deps -v "$PWD:/work" -w /work s1 user remove shop
#
# To add a cluster (docs/operating/growing.md), add services and volumes s10 to s12 like those below, and then:
#
#   sudo bank add C4 --config-only --host s10 --host s11 --host s12 && sudo chown -R 999 certificates
#   for i in 1 2 3 4 5 6 7 8 9; do docker compose restart s$i; until curl -fs localhost:720$i/readyz; do sleep 1; done; done
#   docker compose up -d
#   docker compose run --rm --no-deps s1 split /etc/bank C1 C4
#
# To change a cluster's servers (docs/operating/resizing.md), add a service and a volume for each new one, here s10 and s11:
#
#   docker compose run --rm --no-deps --user root -v "$PWD:/work" -w /work s1 resize C2 --servers 5 --host s10 --host s11
#
# `replace S4 --host s10` works likewise. While the command waits, start the new servers from a second shell:
#
#   sudo chown -R 999 certificates && docker compose up -d
#
# When it has succeeded, delete the services of retired servers, and run `docker compose up -d --remove-orphans`. If s1 is
# among them, move its `build` to another service.
#
# To keep old history on a cheaper disk, give each server an empty folder there that belongs to the user 999. Add it to
# the server's volumes, as in "/mnt/cold/s1:/var/lib/bank-cold", and add "--cold-dir", "/var/lib/bank-cold" to its command.
#
# To restore a backup into the volumes, which loses what they hold:
#
#   sudo bank restore COPY --to new --certificates certificates && sudo chown -R 999 new
#   docker compose down --volumes
#   for i in $(sudo ls new | sed -n 's/^S//p'); do
#     docker compose run --rm --no-deps --entrypoint cp s$i -a /etc/bank/new/S$i/. /var/lib/bank || echo "S$i FAILED"
#   done
#
# Go on only if no server has failed. Give each server with a cold directory an empty one, and then:
#
#   sudo cat new/cluster.toml > cluster.toml && sync && docker compose up
#
# Then follow docs/operating/backups.md#after-a-restore.
#
# --format has no effect on a volume that already holds a server. If a server later loses its volume, it gets a new one,
# catches up, and is readmitted by the others. If all volumes are missing, the servers wait.

x-server: &server
  # The first service builds the image for all.
  image: shardpaxosbank
  pull_policy: never
  # Containers also restart with the machine.
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 65536
  # Readiness depends on the other servers, so this checks only that the event loop runs. The image has no curl.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7201 && printf 'GET /livez HTTP/1.0\r\n\r\n' >&3 && grep -q '200 OK' <&3
    interval: 10s
    timeout: 3s
    start_period: 30s

services:
  s1:
    <<: *server
    build:
      context: ../..
      dockerfile: data/deploy/Dockerfile
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S1", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s1:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7101:7101", "7201:7201"]
  s2:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S2", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s2:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7102:7101", "7202:7201"]
  s3:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S3", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s3:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7103:7101", "7203:7201"]
  s4:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S4", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s4:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7104:7101", "7204:7201"]
  s5:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S5", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s5:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7105:7101", "7205:7201"]
  s6:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S6", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s6:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7106:7101", "7206:7201"]
  s7:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S7", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s7:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7107:7101", "7207:7201"]
  s8:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S8", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s8:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7108:7101", "7208:7201"]
  s9:
    <<: *server
    command: ["node", "--config", "/etc/bank/cluster.toml", "--server", "S9", "--data-dir", "/var/lib/bank", "--listen", "0.0.0.0", "--format"]
    volumes: ["s9:/var/lib/bank", ".:/etc/bank:ro"]
    ports: ["7109:7101", "7209:7201"]

volumes:
  s1:
  s2:
  s3:
  s4:
  s5:
  s6:
  s7:
  s8:
  s9:
