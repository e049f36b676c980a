# A stack of processes, which needs no Docker: swarmd dev -c docs/examples/processes.yml
services:
  setup:
    image: host    # a process; any other image runs in a container
    command: echo setup is done
    deploy: {mode: replicated-job}
  greeter:
    image: host
    command: sh -c 'while cat $$SWARM_CONFIGS_DIR/greeting; do sleep 1; done'
    configs: [greeting]
    depends_on:
      setup: {condition: service_completed_successfully}
    deploy: {replicas: 3}
configs:
  greeting:
    content: "Hello, ${WHO:-world}\n"
