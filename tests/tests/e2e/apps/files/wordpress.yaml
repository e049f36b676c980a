services:
  db:
    image: apps:1
    restart: unless-stopped
    command: mariadbd --user=mysql --bind-address=0.0.0.0 --socket=/tmp/db.sock --pid-file=/tmp/db.pid --init-file=/init.sql
    environment: {TZ: $TZ}
    volumes: ["db:/var/lib/mysql"]
    configs: [init.sql]
    healthcheck: {test: mariadb-admin --socket=/tmp/db.sock ping, interval: 2s, retries: 30}

  wordpress:
    image: apps:1
    restart: unless-stopped
    command: bash -c '. /etc/apache2/envvars; mkdir -p $$APACHE_RUN_DIR; rm -f $$APACHE_PID_FILE; exec apache2 -DFOREGROUND'
    environment: {TZ: $TZ}
    ports: ["8080:80"]
    configs:
      - {source: site, target: /etc/apache2/sites-available/000-default.conf}
      - {source: settings, target: /etc/wordpress/config-default.php}
    depends_on:
      db: {condition: service_healthy}

configs:
  init.sql:
    content: |
      create database if not exists wordpress;
      grant all on wordpress.* to wordpress identified by 'test';
  site:
    content: DocumentRoot /usr/share/wordpress
  settings:
    content: |
      <?php
      define('DB_HOST', 'db');
      define('DB_PASSWORD', 'test');
      define('WP_CONTENT_DIR', '/var/lib/wordpress/wp-content');
      define('WP_HTTP_BLOCK_EXTERNAL', true);

volumes:
  db:
