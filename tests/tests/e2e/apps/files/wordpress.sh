#!/bin/sh
# `write N` stores a number, and succeeds if that is acknowledged. `read` lists all numbers.
set -eu

browse() {
    curl -fsS -b /tmp/cookies -c /tmp/cookies "$@"
}

case $1 in
write)
    # A site that is installed ignores this.
    curl -fsS -o /dev/null 'wordpress/wp-admin/install.php?step=2' \
        -d 'weblog_title=t&user_name=admin&admin_password=test&admin_password2=test&admin_email=a@example.com'

    browse wordpress/wp-login.php -d 'log=admin&pwd=test'
    nonce=$(browse 'wordpress/wp-admin/admin-ajax.php?action=rest-nonce')
    browse 'wordpress/?rest_route=/wp/v2/posts' -d "_wpnonce=$nonce&status=publish&title=number-$2" | grep -q "number-$2"
    ;;
read) curl -fsS 'wordpress/?rest_route=/wp/v2/posts&per_page=100' | grep -o 'number-[0-9]*' | cut -d- -f2 ;;
esac
