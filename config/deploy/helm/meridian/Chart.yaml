apiVersion: v2
name: meridian
description: One region of Meridian, a geo-replicated, multi-region cache that speaks the Redis protocol
type: application
version: 0.4.0
appVersion: 0.4.0
# Earlier versions keep the volumes of nodes that have left.
kubeVersion: ">=1.27.0-0"
keywords: [cache, redis, multi-region]
