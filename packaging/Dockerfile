# An image of raft-node. Run in the repository's folder: docker build -f packaging/Dockerfile -t raft-node .
FROM python:3.14-slim AS build
WORKDIR /source
RUN python -m venv /opt/raft-node
COPY requirements/run.lock requirements/stand-ins.txt requirements/
RUN /opt/raft-node/bin/pip install --no-cache-dir --no-deps --require-hashes -r requirements/run.lock
COPY pyproject.toml README.md CHANGELOG.md SECURITY.md LICENSE ./
COPY packaging/build_hook.py packaging/
COPY packaging/stand_ins packaging/stand_ins
COPY docs docs
COPY keys keys
COPY node node
COPY pinstate pinstate
COPY raft_over_libp2p raft_over_libp2p
RUN /opt/raft-node/bin/pip install --no-cache-dir --no-deps --no-build-isolation -r requirements/stand-ins.txt .

FROM python:3.14-slim
# A volume that has a peer directly in /data is found through ~/.raft-node.
# A new volume gets the modes of /data, so any user ID can create a peer there. The peer's files are private.
RUN useradd --uid 9096 --no-create-home raft-node \
    && install -d -o raft-node -g raft-node -m 1777 /data /data/ipfs-cluster \
    && install -d /home/raft-node && ln -s /data /home/raft-node/.raft-node \
    && ln -s /opt/raft-node/bin/raft-node /usr/local/bin/ipfs-cluster-service
COPY --from=docker.io/ipfs/kubo:v0.43.1 /usr/local/bin/ipfs /usr/local/bin/
COPY --from=build /opt/raft-node /opt/raft-node
COPY packaging/entrypoint.sh /usr/local/bin/
ENV PATH=/opt/raft-node/bin:$PATH HOME=/home/raft-node IPFS_CLUSTER_PATH=/data/ipfs-cluster
# With this variable, the command `ipfs` reaches the peer's managed Kubo.
ENV IPFS_PATH=/data/ipfs-cluster/kubo/repo
# Kubernetes checks runAsNonRoot only with a number.
USER 9096
VOLUME /data
EXPOSE 9094 9095 9096 9097
ENTRYPOINT ["/usr/local/bin/entrypoint.sh"]
CMD ["daemon"]
