// The controls in the header that bound a night's work: the budget, and stopping everything.

import { call } from './api.js';
import { button, closeMenu, draw, h, openConfirmation, openMenu } from './dom.js';
import { defaultProject } from './form.js';
import { duration, money, plural } from './format.js';
import { watchingPlaces } from './presses.js';
import { allowedAmong, need } from './rights.js';
import { background, perform, route } from './router.js';

const DAY_S = 86_400;
/** The item whose budget is being edited. */
let edited;

export function drawLimits() {
  const isPaused = background('stopped', 'show', { node: '/', answer: 'short' })?.status === 'paused';
  const container = document.getElementById('limits');
  const budget = need('set_budget', route().under ?? '/');
  const allowed = allowedAmong('header', ['add', budget, 'brake /', 'resume /']);
  document.getElementById('new').hidden = !allowed.has('add');
  watchingPlaces(container, () => draw(container, [
    allowed.has(budget) && button('', 'openBudget', 'Budget'),
    // After a plain pause, runs are still there to be stopped.
    allowed.has('brake /') && button('', 'askToStop', 'Stop all', { node: '/' }),
    isPaused && allowed.has('resume /') && button('.warn', 'resume', 'Paused: resume', { node: '/' }),
  ]));
}

const period = (seconds) => (seconds == null ? 'in total' : seconds === DAY_S ? 'per day' : `per ${duration(seconds)}`);

export const actions = {
  async openBudget(anchor) {
    const item = await call('show', { node: route().under ?? await defaultProject() ?? '/' });
    const budget = (await call('budget_show', { node: item.id })).find(({ of, each_tenant: isEach }) => of.id === item.id && !isEach);
    edited = item.id;
    const per = period(budget ? budget.period_s : DAY_S);
    const limit = (text, name, value, step) => h('label', {}, `${text} ${per}`,
      h('input', { type: 'number', name, value, min: 0, step, required: value != null, placeholder: 'No limit' }));
    openMenu(anchor, `Budget of ${item.title}`, h('form.editor', { 'data-submit': 'setBudget' },
      budget && h('div', {}, `${budget.percent}% used: ${money(budget.estimated_cost_usd ?? budget.used.cost_usd ?? 0)}, ${plural(budget.used.runs, 'run')}`),
      limit('US dollars', 'cost', budget?.limits.cost_usd, 'any'),
      limit('Runs', 'runs', budget?.limits.runs, 1),
      h('label.choice', {}, h('input', { type: 'checkbox', name: 'hard', checked: !budget || budget.hard, disabled: budget?.hard }), 'Also stop running work at the limit'),
      h('button.primary', {}, 'Set budget')));
  },
  async setBudget({ cost, runs, hard }) {
    // A limit that is left out stays as it is, also if a colleague has changed it meanwhile.
    const number = ({ value, defaultValue }) => (value === '' || value === defaultValue ? null : Number(value));
    if (await perform('budget_set', { node: edited, cost: number(cost), runs: number(runs), hard: hard.checked }, 'Budget set')) closeMenu();
  },
  askToStop: (anchor) => openConfirmation(anchor, 'Stop everything?',
    'Runs and landings stop in every project, on every machine that can be reached. Their work is kept until you resume.', 'stopAll', 'Stop now'),
  async stopAll() {
    closeMenu();
    await perform('pause', { node: '/', now: true }, ({ stopping, continuing, unreached }) => [
      `Paused; stopping ${plural(stopping, 'task')}`,
      continuing.length > 0 && `${plural(continuing.length, 'task')} cannot be stopped`,
      unreached.length > 0 && `not reached yet: ${unreached.map(({ name }) => name).join(', ')}`,
    ].filter(Boolean).join('; '));
  },
};
