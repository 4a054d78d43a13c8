# An image with only the executable and the script for backups. Build it in the top folder of the repository:
#   docker build -f data/deploy/Dockerfile -t shardpaxosbank .
FROM rust:1.100-slim-trixie AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bin bank

FROM debian:trixie-slim
RUN groupadd --system --gid 999 bank \
    && useradd --system --uid 999 --gid bank --home-dir /var/lib/bank bank \
    && install --directory --owner bank --group bank /var/lib/bank
COPY --from=build /src/target/release/bank /usr/local/bin/bank
COPY data/deploy/bank-backup.sh /usr/local/bin/
USER 999
VOLUME /var/lib/bank
ENTRYPOINT ["bank"]
CMD ["help"]
