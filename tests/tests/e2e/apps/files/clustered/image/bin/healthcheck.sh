#!/bin/sh
# Healthy while the member is Synced, like `healthcheck.sh --connect --galera_online` of the official image.
synced=4
mariadb -uroot -NBe "show status like 'wsrep_local_state'" | cut -f 2 | grep -x $synced
