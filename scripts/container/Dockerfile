# The image of a node, which stands in for apache/kafka (docs/operate/containers.md). From the top of a clone:
#   docker build -t kraft -f scripts/container/Dockerfile .
ARG PYTHON=python:3.13-slim

FROM ${PYTHON} AS build
# Compiles the modules that requests pass through; `--build-arg KRAFT_COMPILED=no` leaves that out.
ARG KRAFT_COMPILED
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
WORKDIR /source
# Every package comes from a lock file, with its hash. `python3 -m scripts.container.lock` writes both files.
COPY scripts/container/requirements.txt scripts/container/build-requirements.txt ./
# pysyncobj has no wheel. It is built with the locked tools, because an isolated build would download the newest ones.
RUN pip install --no-cache-dir --require-hashes --only-binary :all: -r build-requirements.txt \
    && pip wheel --no-cache-dir --require-hashes --no-build-isolation --wheel-dir locked -r requirements.txt \
    && pip install --no-index locked/*.whl \
    && python -m venv --without-pip /opt/kraft \
    && pip --python /opt/kraft/bin/python install --no-index locked/*.whl
COPY pyproject.toml README.md CHANGELOG.md LICENSE SECURITY.md ./
COPY scripts/hatch_build.py scripts/compilation.py scripts/constructors.py scripts/
COPY scripts/bench/README.md scripts/bench/
COPY scripts/bench/results scripts/bench/results
COPY api api
COPY archive archive
COPY broker broker
COPY cli cli
COPY docs docs
COPY examples examples
COPY kraft kraft
COPY kraft_bundle kraft_bundle
COPY kraft_log kraft_log
COPY logstore logstore
COPY metadata metadata
COPY runtime runtime
COPY schemas schemas
COPY wire wire
# Without an index, the installation fails if pyproject.toml asks for anything that the lock file has not installed.
RUN pip wheel --no-cache-dir --no-deps --no-build-isolation --wheel-dir /wheel . \
    && pip --python /opt/kraft/bin/python install --no-index "$(ls /wheel/*.whl)[parquet,protobuf,s3]" \
    && /opt/kraft/bin/kraft shims

FROM ${PYTHON}
COPY --from=build /opt/kraft /opt/kraft
COPY scripts/container/docker /etc/kafka/docker
# Any user of group 0 can write, since OpenShift runs an image as a random one. Testcontainers' modules
# for Confluent's images change files in /etc/confluent/docker.
RUN useradd --create-home --uid 1000 appuser \
    && mkdir -p /etc/confluent /etc/kafka/secrets /mnt/shared/config /opt/kafka /var/lib/kafka/data \
    && cp -r /etc/kafka/docker /etc/confluent/docker \
    && ln -s /opt/kraft/share/kraft/shims /opt/kafka/bin \
    && chown -R appuser:0 /etc/confluent /etc/kafka /home/appuser /var/lib/kafka \
    && chmod -R g=u /etc/confluent /etc/kafka /home/appuser /var/lib/kafka
ENV HOME=/home/appuser PATH=/opt/kraft/bin:/opt/kafka/bin:$PATH
USER 1000:1000
WORKDIR /home/appuser
EXPOSE 9092 8082
VOLUME /var/lib/kafka/data
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s CMD ["/etc/kafka/docker/launch", "--health"]
CMD ["/etc/kafka/docker/run"]
