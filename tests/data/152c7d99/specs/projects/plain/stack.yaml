# A stack of `stack deploy`, which is no project. Its user has written the label of the group, the constraint and the path.
x-member: &member
  image: swarm-test:1
  stop_signal: SIGKILL
  volumes: ["/srv/certificates:/certificates:ro"]
  deploy:
    labels: {swarm.stack.group: members}
    update_config: {monitor: 1s}
    placement: {constraints: ["node.id==$MANAGER_ID"]}

services:
  east: *member
  west: *member
