// Time series, drawn by uPlot.

import { h, island } from './dom.js';
import { compact, costOf, money } from './format.js';
import { refresh } from './router.js';

const HEIGHT = 130;
const COUNT_STEPS = [0, 1, 2, 3, 4, 5, 6].flatMap((power) => [1, 2, 5].map((step) => step * 10 ** power));
const darkScheme = matchMedia('(prefers-color-scheme: dark)');
darkScheme.addEventListener('change', refresh);

let loading;
const loadLibrary = () => (loading ??= Promise.all([
  h('link', { rel: 'stylesheet', href: '/page/vendor/uplot.css' }), h('script', { src: '/page/vendor/uplot.js' }),
].map((element) => new Promise((onload, onerror) => document.head.append(Object.assign(element, { onload, onerror }))))));

/** The charts of a result of `period_summary`. */
export function charts({ since, series, usage, checks_by_step: checks }) {
  const start = new Date(since) / 1000;
  const times = series.done.map((_, index) => start + (index + 0.5) * series.step_s);
  const sum = (values) => values.reduce((total, value) => total + value, 0);
  // As in the overview, the checks of gates are no tasks.
  const done = series.done.map((number, index) => number - checks[index]);
  let spent = 0;
  const chart = (title, total, values, options) => h('figure.panel.chart', { 'data-tone': options.tone },
    h('figcaption', {}, title, h('b', {}, total)),
    // The times move with every query, so a chart is redrawn only when a whole step has passed.
    island('div.plot', [darkScheme.matches, Math.round(series.step_s), Math.floor(start / series.step_s), ...values].join(),
      (element) => plot(element, times, values, options)));
  return h('div.charts', { 'data-key': 'charts' },
    chart('Tasks done', sum(done).toLocaleString(), done, { tone: 'good', bars: true }),
    chart('Open tasks', series.open.at(-1).toLocaleString(), series.open, { tone: 'accent' }),
    chart('Failed attempts', sum(series.failures).toLocaleString(), series.failures, { tone: 'bad', bars: true }),
    chart('Spend', costOf(usage) ?? 'Not reported',
      (series.estimated_cost_usd ?? series.cost_usd).map((cost) => (spent += cost)), { tone: 'warn', format: money }));
}

/** How many tasks of a batch had ended at each time, against its size. */
export function progressChart({ began, size, progress: { step_s: step, ended } }) {
  const values = [0, ...ended];
  const times = values.map((_, index) => new Date(began) / 1000 + index * step);
  return h('figure.chart', { 'data-tone': 'good', 'aria-label': 'Ended tasks over time' },
    island('div.plot', [darkScheme.matches, Math.round(step), ...ended].join(), (element) => plot(element, times, values, { top: size })));
}

async function plot(element, times, values, { bars, format, top }) {
  await loadLibrary();
  const { uPlot } = window;
  // A canvas cannot use CSS variables, so the stylesheet passes its colours in these properties.
  const { color, outlineColor: muted, borderTopColor: line, fontFamily } = getComputedStyle(element);
  const axis = { stroke: muted, font: `11px ${fontFamily}`, ticks: { show: false }, grid: { stroke: line, width: 1 } };
  const step = times[1] - times[0];
  const dateParts = step > 3600 ? { month: 'short', day: 'numeric' } : { hour: '2-digit', minute: '2-digit', ...(step < 10 && { second: '2-digit' }), hourCycle: 'h23' };
  const text = format ?? compact;
  const readout = h('span.readout', { 'aria-hidden': 'true' });
  const showValue = ({ cursor: { idx } }) => {
    readout.textContent = idx == null ? '' : `${new Date(times[idx] * 1000).toLocaleString([], { dateStyle: 'short', timeStyle: 'short' })}: ${text(values[idx])}`;
  };
  const chart = new uPlot({
    width: element.clientWidth,
    height: HEIGHT,
    padding: [10, 14, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    hooks: { setCursor: [showValue] },
    scales: { x: { range: [times[0] - step / 2, times.at(-1) + step / 2] }, y: { range: (_, __, max) => [0, (top ?? max) * 1.1 || 1] } },
    axes: [
      { ...axis, size: 24, space: 64, grid: { show: false }, values: (_, ticks) => ticks.map((tick) => new Date(tick * 1000).toLocaleString([], dateParts)) },
      { ...axis, size: format ? 52 : 36, space: 28, ...(!format && { incrs: COUNT_STEPS }), values: (_, ticks) => ticks.map((tick) => text(tick)) },
    ],
    series: [{}, {
      stroke: color,
      points: { show: false },
      ...(bars ? { width: 0, fill: color, paths: uPlot.paths.bars({ size: [0.7], radius: 0.2 }) }
        : { width: 1.5, fill: color.replace(')', ', 0.1)') }),
    }],
  }, [times, values], element);
  element.append(readout);
  const observer = new ResizeObserver(() => {
    if (element.isConnected) return chart.setSize({ width: element.clientWidth, height: HEIGHT });
    observer.disconnect();
    return chart.destroy();
  });
  observer.observe(element);
}
