# The script `build` beside this file prepares the context and builds the image.
FROM scratch
COPY root/ /
COPY --chown=65532:65532 state/ /var/lib/
LABEL org.opencontainers.image.title="Meridian" \
      org.opencontainers.image.description="A geo-replicated, multi-region cache that speaks the Redis protocol" \
      org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/usr/bin
USER 65532:65532
WORKDIR /var/lib/meridian
# Clients, links of other regions, the admin port, the bus.
EXPOSE 6379 7379 9379 16379
HEALTHCHECK --interval=5s --start-period=1m CMD ["/usr/bin/meridian", "health"]
ENTRYPOINT ["/usr/bin/meridian"]
CMD ["node", "--config", "/etc/meridian/node.toml"]
