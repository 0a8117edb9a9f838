# Three linked regions of one node each, and a Prometheus with the alert rules. For trying Meridian on one machine:
# all ports are on the loopback interface, and all regions can read the keys of the authorities.
#
#   config/deploy/image/build
#   docker compose --file config/deploy/compose/compose.yaml up
#   redis-cli -p 7101 -a meridian SET greeting hello
#   redis-cli -p 7201 -a meridian GET greeting
name: meridian

x-meridian: &meridian
  image: ${MERIDIAN_IMAGE:-meridian:0.4.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-region: &region
  <<: *meridian
  restart: unless-stopped
  healthcheck: { test: [CMD, /usr/bin/meridian, health], interval: 2s, start_period: 1m }
  depends_on:
    certify: { condition: service_completed_successfully }

x-settings: &settings
  MERIDIAN_REQUIREPASS: ${MERIDIAN_PASSWORD:-meridian}
  MERIDIAN_MAXMEMORY: 256MiB
  MERIDIAN_WORKERS: "2"
  MERIDIAN_GATEWAY_LISTEN: 0.0.0.0:7379

services:
  # Writes the certificates of the links, or renews them, and ends.
  certify:
    <<: *meridian
    healthcheck: { disable: true }
    command: [certify, --dir=/var/lib/meridian, us-east, eu-west, ap-south]
    volumes: ["certificates:/var/lib/meridian"]

  us-east:
    <<: *region
    environment:
      <<: *settings
      MERIDIAN_REGION: us-east
      MERIDIAN_REGION_ID: "1"
      MERIDIAN_PEER: eu-west=2@eu-west:7379,ap-south=3@ap-south:7379
      MERIDIAN_GATEWAY_CERT: /certificates/us-east/links/tls.crt
      MERIDIAN_GATEWAY_KEY: /certificates/us-east/links/tls.key
      MERIDIAN_GATEWAY_CA: /certificates/us-east/links/ca.crt
    ports: ["127.0.0.1:7101:6379", "127.0.0.1:7102:9379"]
    volumes: ["us-east:/var/lib/meridian", "certificates:/certificates:ro"]

  eu-west:
    <<: *region
    environment:
      <<: *settings
      MERIDIAN_REGION: eu-west
      MERIDIAN_REGION_ID: "2"
      MERIDIAN_PEER: us-east=1@us-east:7379,ap-south=3@ap-south:7379
      MERIDIAN_GATEWAY_CERT: /certificates/eu-west/links/tls.crt
      MERIDIAN_GATEWAY_KEY: /certificates/eu-west/links/tls.key
      MERIDIAN_GATEWAY_CA: /certificates/eu-west/links/ca.crt
    ports: ["127.0.0.1:7201:6379", "127.0.0.1:7202:9379"]
    volumes: ["eu-west:/var/lib/meridian", "certificates:/certificates:ro"]

  ap-south:
    <<: *region
    environment:
      <<: *settings
      MERIDIAN_REGION: ap-south
      MERIDIAN_REGION_ID: "3"
      MERIDIAN_PEER: us-east=1@us-east:7379,eu-west=2@eu-west:7379
      MERIDIAN_GATEWAY_CERT: /certificates/ap-south/links/tls.crt
      MERIDIAN_GATEWAY_KEY: /certificates/ap-south/links/tls.key
      MERIDIAN_GATEWAY_CA: /certificates/ap-south/links/ca.crt
    ports: ["127.0.0.1:7301:6379", "127.0.0.1:7302:9379"]
    volumes: ["ap-south:/var/lib/meridian", "certificates:/certificates:ro"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:7100:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../prometheus/meridian.rules.yml:/etc/prometheus/meridian.rules.yml:ro

volumes:
  certificates:
  us-east:
  eu-west:
  ap-south:
