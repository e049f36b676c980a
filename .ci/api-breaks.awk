# Reads the report of cargo-semver-checks, and prints the findings that break users' programs. Exits with 1 if there are any.
# Generated messages and enums may grow as protobuf allows. Generated traits may not: their implementations would not compile.

/^--- failure/ {
    lint = $3
    is_in_list = 0
}

/^Failed in:/ {
    is_in_list = 1
    next
}

is_in_list && NF {
    is_generated = $0 ~ /\/out\//
    is_growth = lint ~ /^(constructible_struct_adds_field|enum_variant_added):/
    if (is_generated && is_growth)
        next

    print lint, $0
    is_broken = 1
}

END {
    if (!is_broken)
        print "only generated messages have grown"
    exit is_broken
}
