# Completion of memcachedlock for fish.

function __memcachedlock_keys
    # The options of the line that say which servers and keys to ask. They are never evaluated.
    set -l words (commandline -opc)
    set -l where
    for at in (seq 2 (count $words))
        switch $words[$at]
            case '--servers=*' '--scope=*' '--prefix=*' '--sasl-user=*' '--password-file=*' --tls '--tls-*=*'
                set -a where $words[$at]
            case --servers --scope --prefix --sasl-user --password-file '--tls-*'
                set -q words[(math $at + 1)]; and set -a where $words[$at]=$words[(math $at + 1)]
        end
    end
    # The time is limited, because the server may be unavailable or have many other items.
    command memcachedlock $where --request-timeout 200ms list --names --within 200ms 2>/dev/null
end

# The words after -- are a command line of their own.
function __memcachedlock_in_command
    contains -- -- (commandline -opc)
end
function __memcachedlock_command
    set -l words (commandline -opc)
    set -l end (contains -i -- -- $words)
    set -e words[1..$end]
    complete -C "$words "(commandline -ct)
end

set -l commands run inspect list top break doctor servers
set -l none "not __fish_seen_subcommand_from $commands"

complete -c memcachedlock -f
complete -c memcachedlock -n $none -a run -d 'Run a command while a lock is held'
complete -c memcachedlock -n $none -a inspect -d 'Show the holder and the queue'
complete -c memcachedlock -n $none -a list -d 'Show all locks'
complete -c memcachedlock -n $none -a top -d 'Show all locks, live'
complete -c memcachedlock -n $none -a break -d 'Free a lock'
complete -c memcachedlock -n $none -a doctor -d 'Check the servers'
complete -c memcachedlock -n $none -a servers -d 'Show or change the server list'
complete -c memcachedlock -n $none -l version -d 'Print the version'

complete -c memcachedlock -n __memcachedlock_in_command -a '(__memcachedlock_command)'
complete -c memcachedlock -n '__fish_seen_subcommand_from run inspect break; and not __memcachedlock_in_command' -a '(__memcachedlock_keys)'

complete -c memcachedlock -l servers -x -d 'host:port or socket, separated by commas'
complete -c memcachedlock -l scope -x -d 'Text in front of the key'
complete -c memcachedlock -l prefix -x -d 'Beginning of all names in memcached'
complete -c memcachedlock -l sasl-user -x -d 'Log in as this user'
complete -c memcachedlock -l password-file -r -F -d 'File whose first line is the password'
complete -c memcachedlock -l tls -d 'Speak TLS'
complete -c memcachedlock -l tls-ca -r -F -d 'Authorities of the certificates of servers'
complete -c memcachedlock -l tls-cert -r -F -d 'Certificate of this client'
complete -c memcachedlock -l tls-key -r -F -d 'Key of that certificate'
complete -c memcachedlock -l tls-name -x -d 'Name in the certificates of servers'
complete -c memcachedlock -l request-timeout -x -a '500ms 1s 5s' -d 'Longest wait for memcached'
complete -c memcachedlock -l json -d 'Print JSON'
complete -c memcachedlock -l colour -x -a 'auto always never' -d 'When to use colours'
complete -c memcachedlock -l help -d 'Print help'

set -l run '__fish_seen_subcommand_from run'
complete -c memcachedlock -n $run -s w -l wait -x -a '500ms 30s 2m' -d 'Longest wait for the lock'
complete -c memcachedlock -n $run -s n -l no-wait -d 'Do not wait'
complete -c memcachedlock -n $run -l nonblock -d 'Do not wait'
complete -c memcachedlock -n $run -l nb -d 'Do not wait'
complete -c memcachedlock -n $run -s E -l conflict-exit-code -x -d 'Exit status if the lock is not acquired in time'
complete -c memcachedlock -n $run -l also -x -a '(__memcachedlock_keys)' -d 'Lock another key too'
complete -c memcachedlock -n $run -s x -s e -l exclusive -d 'Hold the lock alone (default)'
complete -c memcachedlock -n $run -s s -l shared -d 'Share the lock with others that use --shared'
complete -c memcachedlock -n $run -l slots -x -d 'Number of processes that may hold the lock'
complete -c memcachedlock -n $run -l majority -d 'Three servers keep the lock, and two suffice'
complete -c memcachedlock -n $run -l at-least -x -a '30s 2m' -d 'Minimum lock time'
complete -c memcachedlock -n $run -l even-if-failed -d 'Apply --at-least to a failed command too'
complete -c memcachedlock -n $run -l note -x -d 'Text about the holder'
complete -c memcachedlock -n $run -l max-hold -x -a '30m 2h' -d 'Longest time to hold the lock'
complete -c memcachedlock -n $run -l strict -d 'After a restart of memcached, wait for earlier leases'
complete -c memcachedlock -n $run -s F -l no-fork -d 'Replace this process by the command'
complete -c memcachedlock -n $run -l verbose -d 'Print how long the wait took'
complete -c memcachedlock -n $run -l lease -x -a '30s 2m' -d 'Length of the lease'
complete -c memcachedlock -n $run -l timeout -x -a '30s 2m' -d 'Older name of --lease'
complete -c memcachedlock -n $run -l fair -d 'No effect: waits are fair by default'
complete -c memcachedlock -n $run -l kill-mode -x -a 'control-group mixed' -d 'Which processes get signals'
complete -c memcachedlock -n $run -l on-lost -x -a 'term kill ignore' -d 'What to do if the lock is lost'
complete -c memcachedlock -n $run -l grace -x -a '10s 1m' -d 'Time between SIGTERM and SIGKILL'
complete -c memcachedlock -n $run -s c -l shell -x -d 'A command for /bin/sh'
complete -c memcachedlock -n $run -l command -x -d 'A command for /bin/sh'

complete -c memcachedlock -n $run -l key -x -a '(__memcachedlock_keys)' -d 'The key, if it begins with a dash'
complete -c memcachedlock -n '__fish_seen_subcommand_from list' -l names -d 'Print only the keys'
complete -c memcachedlock -n '__fish_seen_subcommand_from list' -l within -x -a '200ms 1s' -d 'Longest time for all servers'
complete -c memcachedlock -n '__fish_seen_subcommand_from top' -s d -l interval -x -a '1s 5s' -d 'Time between two updates'
complete -c memcachedlock -n '__fish_seen_subcommand_from top' -s n -l count -x -d 'Number of updates'
complete -c memcachedlock -n '__fish_seen_subcommand_from break' -s y -l yes -d 'Do not ask'

set -l servers '__fish_seen_subcommand_from servers'
complete -c memcachedlock -n $servers -a 'show move'
complete -c memcachedlock -n $servers -l to -x -d 'The new server list'
complete -c memcachedlock -n $servers -l wait -x -a '2s 30s' -d 'Time to wait instead of the longest lease'
complete -c memcachedlock -n $servers -l gone -x -d 'A server that has failed for good'
complete -c memcachedlock -n $servers -l begin -d 'Only make both lists known'
complete -c memcachedlock -n $servers -l finish -d 'Do the rest after --begin'
complete -c memcachedlock -n $servers -s y -l yes -d 'Do not ask'
complete -c memcachedlock -n '__fish_seen_subcommand_from doctor' -l fail-on-expiry -d 'Exit with 1 if a certificate ends soon'
