package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// A shape at one size, on "tenure" or the "peer".
type run struct {
	system, name string
	size         int
}

// The figure of each round.
type results map[run][]float64

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// ratio returns the median over the rounds of Tenure's figure divided by the peer's.
func (all results) ratio(name string, size int) float64 {
	ratios := slices.Clone(all[run{"tenure", name, size}])
	for round, peer := range all[run{"peer", name, size}] {
		ratios[round] /= peer
	}
	return median(ratios)
}

// line returns a system's medians at the smaller and the larger size.
func (all results) line(system string, it shape) [2]float64 {
	return [2]float64{median(all[run{system, it.name, it.size / growth}]), median(all[run{system, it.name, it.size}])}
}

func report(shapes []shape, chartPath string) {
	cpu, written := results{}, results{}
	for {
		var it run
		var ms, kB float64
		_, err := fmt.Scanln(&it.system, &it.name, &it.size, &ms, &kB)
		if err == io.EOF {
			break
		}
		check(err)
		cpu[it], written[it] = append(cpu[it], ms), append(written[it], kB)
	}
	shapes = slices.DeleteFunc(shapes, func(it shape) bool { return cpu[run{"peer", it.name, it.size}] == nil })
	fmt.Println("| shape | | N | CPU, ms | peer | ratio | target | ratio at N/4 | written, kB |")
	fmt.Println("|---|---|--:|--:|--:|--:|--:|--:|--:|")
	for _, it := range shapes {
		target := fmt.Sprint(it.target)
		if it.target == 0 {
			target = "exempt"
		} else if cpu.ratio(it.name, it.size) > it.target {
			target += ", **missed**"
		}
		fmt.Printf("| `%s` | %s | %d | %.0f | %.0f | %.2f | %s | %.2f | %.0f |\n", it.name, it.what, it.size,
			cpu.line("tenure", it)[1], cpu.line("peer", it)[1], cpu.ratio(it.name, it.size), target,
			cpu.ratio(it.name, it.size/growth), written.line("tenure", it)[1])
	}
	check(os.WriteFile(chartPath, []byte(chart(shapes, cpu)), 0o644))
}

// chart draws a small plot for each shape: both systems' CPU time over the size, on linear axes.
func chart(shapes []shape, cpu results) string {
	const columns, width, height = 5, 180, 120
	const panel = `<g transform="translate(%d %d)"><text y="-80" font-weight="bold">%s</text>` +
		`<path d="M0 -72V0H124" fill="none" stroke="#999"/><text x="120" y="14" text-anchor="end">N = %d</text>`
	const series = `<path d="M%d %.1fL120 %.1[3]f" stroke="%[4]s" stroke-width="2"/>` +
		`<text x="126" y="%.1[5]f" fill="%[4]s">%.0[6]f</text>`
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`,
		columns*width, (len(shapes)+columns-1)/columns*height+30)
	svg.WriteString(`<rect width="100%" height="100%" fill="white"/><text x="10" y="18">CPU time in ms, from N/4 to N: ` +
		`<tspan fill="#0a58ca">Tenure</tspan> and <tspan fill="#b45309">its peer</tspan></text>` + "\n")
	for at, it := range shapes {
		own, peer := cpu.line("tenure", it), cpu.line("peer", it)
		scale := -70 / max(own[0], own[1], peer[0], peer[1])
		// Keeps the two labels apart.
		ownShift, peerShift := 9.0, -1.0
		if own[1] > peer[1] {
			ownShift, peerShift = peerShift, ownShift
		}
		fmt.Fprintf(&svg, panel, at%columns*width+10, at/columns*height+125, it.name, it.size)
		fmt.Fprintf(&svg, series, 120/growth, scale*peer[0], scale*peer[1], "#b45309", scale*peer[1]+peerShift, peer[1])
		fmt.Fprintf(&svg, series, 120/growth, scale*own[0], scale*own[1], "#0a58ca", scale*own[1]+ownShift, own[1])
		svg.WriteString("</g>\n")
	}
	return svg.String() + "</svg>\n"
}
