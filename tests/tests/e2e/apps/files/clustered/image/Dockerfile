# Stand-ins for the official images, on the file system from pack-clustered.sh.
FROM apps:1 AS client
COPY bin /usr/local/bin
COPY client.py /usr/local/bin/client

FROM client AS galera
RUN echo '!includedir /etc/mysql/conf.d/' >/etc/mysql/mariadb.cnf
# The script for state transfers looks in /usr/bin first.
RUN mkdir -p /opt/real && mv /usr/bin/rsync /opt/real/ && mv /usr/local/bin/rsync /usr/bin/
ENTRYPOINT ["galera-entrypoint"]

FROM client AS mongo
VOLUME /data/db /data/configdb
ENTRYPOINT ["mongo-entrypoint"]

FROM client AS nats
ENTRYPOINT ["nats-server"]
