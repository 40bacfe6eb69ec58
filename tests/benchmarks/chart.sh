# shellcheck shell=bash
# To be sourced.

# The sides that charts show, in this order, by the names that performance.md gives them.
chart_names='{
  "zlock-limited": "with_zlock, max_pending = 8",
  "zlock": "with_zlock",
  "no-lock": "no lock",
  "for-update": "SELECT ... FOR UPDATE",
  "for-update-limited": "FOR UPDATE, own limit of 8"
}'

# chart JSON CASES X FIGURE linear|logarithmic SVG TITLE XLABEL [MORE]: a line for each side, of FIGURE over X,
# from those entries of JSON for which CASES, a condition of jq, holds. It is narrow enough for a phone,
# and its grey can be read on white and on black. MORE is further commands for gnuplot.
chart() {
  local json=$1 cases=$2 x=$3 figure=$4 scale=$5 svg=$6 title=$7 xlabel=$8 more=${9:-}
  {
    cat <<END
set terminal svg size 420,560 font "sans-serif,15" noenhanced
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
}
