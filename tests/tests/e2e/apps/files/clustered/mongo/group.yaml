services:
  mongo1: {x-swarm: {group: mongo}}
  mongo2: {x-swarm: {group: mongo}}
  mongo3: {x-swarm: {group: mongo}}
