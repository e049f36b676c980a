services:
  db1: {x-swarm: {group: galera}}
  db2: {x-swarm: {group: galera}}
  db3: {x-swarm: {group: galera}}
