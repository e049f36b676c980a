# Reads the output of `cargo test`, and prints a row for each test and each test program: kind, seconds and name.

BEGIN {
    OFS = "\t"
}

# Running tests/seeds.rs (target/debug/build/tests/30314b4417b9aeac/out/seeds-0704f63b3d431e90)
/^ +Running .*\)$/ {
    program = $NF
    sub(/.*\//, "", program)
    sub(/-[0-9a-f]+\)$/, "", program)
}

/^ +Doc-tests / {
    program = "doc tests of " $2
}

# test all_invariants_hold ... ok <42.275s>
/^test .* <[0-9.]+s>$/ {
    seconds = $NF
    gsub(/[<s>]/, "", seconds)
    print "test", seconds, program " " $2
}

/^test result: .* finished in [0-9.]+s$/ {
    seconds = $NF
    sub(/s$/, "", seconds)
    print "program", seconds, program
}
