# shellcheck shell=bash
# To be sourced.

# The sides that charts show, in this order, by the names that performance.md gives them.
chart_names='{
  "zlock-limited": "with_zlock, max_pending = 8",
  "zlock": "with_zlock, no limit",
  "no-lock": "no lock"
}'

# name_chart SVG TITLE: replaces gnuplot's placeholders, which browsers show as tooltips and screen readers read aloud.
name_chart() {
  sed -i -e "s|<title>Gnuplot</title>|<title>$2</title>|" -e 's|<title>gnuplot_plot_[0-9a-z]*</title>||' "$1"
}

# chart JSON CASES X FIGURE linear|logarithmic SVG TITLE XLABEL [MORE]: a line for each side, of FIGURE over X,
# from those entries of JSON for which CASES, a condition of jq, holds. It is narrow enough for a phone,
# and its grey can be read on white and on black. MORE is further commands for gnuplot.
chart() {
  local json=$1 cases=$2 x=$3 figure=$4 scale=$5 svg=$6 title=$7 xlabel=$8 more=${9:-}
  {
    cat <<END
set terminal svg size 420,500 font "sans-serif,15" noenhanced
set output "$svg"
grey = "#808080"
set title "$title" textcolor rgb grey
set xlabel "$xlabel" offset 0,0.6 textcolor rgb grey
set key below vertical maxcols 1 Left reverse samplen 2 textcolor rgb grey title " "
set border 3 linecolor rgb grey
set tics nomirror textcolor rgb grey
set grid linecolor rgb "#c0808080"
set xrange [0:*]
set xtics 8
array colours = ["#3b82f6", "#e07b39", "#22a06b", "#a855f7", "#d9486e", "#b08900", "#0ea5b7"]
set for [i = 1:7] linetype i linecolor rgb colours[i] linewidth (i == 1 ? 4 : 1.5) \\
  pointtype i + 6 pointsize 0.6
END
    if [ "$scale" = logarithmic ]; then echo "set logscale y"; else echo "set yrange [0:*]"; fi
    echo "$more"
    jq -r --argjson names "$chart_names" "
      map(select(($cases) and .$figure > 0)) as \$all
      | [\$names | keys_unsorted[] as \$side | \$all | map(select(.side == \$side)) | select(length > 0) | sort_by($x)]
      | \"plot \" + (map(\"'-' with linespoints title '\(\$names[.[0].side])'\") | join(\", \")),
        (.[] | (.[] | \"\($x) \(.$figure)\"), \"e\")" "$json"
  } | gnuplot
  name_chart "$svg" "$title"
}

# hot_key_chart SVG: bars of the calls per second of eight processes, from the output of hot_key_benchmark on standard input.
hot_key_chart() {
  local rows title="Calls per second on one hot key, 8 processes"
  # The first table has the throughput, and its third column of figures is for eight hosts.
  # shellcheck disable=SC2016  # Markdown
  rows=$(tr -d '`' | awk -F ' *[|] *' '
    $2 ~ /^(with_zlock(, polling)?|with_lock|Redis BLPOP|pg_advisory_lock|FOR UPDATE|no lock, .*)$/ && !seen[$2]++ {
      printf "\"%s\" %d %d\n", $2, $5, $2 ~ /^with_/
    }')
  gnuplot <<END
\$rows << ROWS
$rows
ROWS
set terminal svg size 680,320 font "sans-serif,14" noenhanced
set output "$1"
grey = "#808080"
set title "$title" textcolor rgb grey
set key below textcolor rgb grey
set border 2 linecolor rgb grey
set ytics nomirror scale 0 textcolor rgb grey
unset xtics
set xrange [0:*]
set yrange [6.6:-0.6]
set offsets 0, 15, 0, 0
set style fill solid noborder
plot \$rows using (\$3 > 0 ? \$2 / 2 : NaN):0:(\$2 / 2):(0.35) with boxxyerror linecolor rgb "#3b82f6" title "memcachedlock", \\
  "" using (\$3 > 0 ? NaN : \$2 / 2):0:(\$2 / 2):(0.35) with boxxyerror linecolor rgb "#9ca3af" title "other methods", \\
  "" using 2:0:2:ytic(1) with labels left offset 0.5,0 textcolor rgb grey notitle
END
  name_chart "$1" "$title"
}
