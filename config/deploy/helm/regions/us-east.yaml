# Example values for the region us-east, one of three. Replace the image and the addresses with your own.
region:
  name: us-east
  id: 1

# The names must lead to the service meridian-links of those regions.
peers:
  - name: eu-west
    id: 2
    addresses: ["links.eu-west.example.com:7379"]
  - name: ap-south
    id: 3
    addresses: ["links.ap-south.example.com:7379"]

image:
  repository: registry.example.com/meridian

shards: 3
replicasPerShard: 1

links:
  service:
    type: LoadBalancer
