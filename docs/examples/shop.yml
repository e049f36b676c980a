# A stack for the simulator: `just sim -c docs/examples/shop.yml --nodes 5`.
name: shop
services:
  web:
    image: shop
    deploy: {replicas: 3, update_config: {order: start-first}}
  queue:
    image: redis
  db:
    image: postgres
    deploy: {placement: {constraints: [node.hostname==node-5]}}
