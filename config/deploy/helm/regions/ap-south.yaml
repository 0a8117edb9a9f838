# Example values for the region ap-south, one of three. Replace the image and the addresses with your own.
region:
  name: ap-south
  id: 3

# The names must lead to the service meridian-links of those regions.
peers:
  - name: us-east
    id: 1
    addresses: ["links.us-east.example.com:7379"]
  - name: eu-west
    id: 2
    addresses: ["links.eu-west.example.com:7379"]

image:
  repository: registry.example.com/meridian

shards: 2
replicasPerShard: 1

links:
  service:
    type: LoadBalancer
