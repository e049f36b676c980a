services:
  nats1: {x-swarm: {group: nats}}
  nats2: {x-swarm: {group: nats}}
  nats3: {x-swarm: {group: nats}}
