// A vault's Firewall page. The server enforces the rules; this page evaluates them only to warn.
import { management } from './api.js';
import { ask, checkbox, select, textarea } from './dialog.js';
import {
  badge, button, code, done, facts, fill, h, heading, listing, notice, refreshButton,
} from './dom.js';
import { changeVault, findVault } from './vaults.js';

const RULES_MAX = 1000;
const MODES = { all: 'All addresses', rules: 'Only addresses with a rule', none: 'No address' };

// Parses an address or CIDR range as common/ip.c does, with IPv4 in its IPv6-mapped form.
// Returns null for other text.
function rangeOf(text) {
  const [, address, prefix] = text.match(/^([\da-f:.]+)(?:\/(\d{1,3}))?$/i) ?? [];
  const width = address?.includes(':') ? 128 : 32;
  const url = `https://[${width === 32 ? '::ffff:' : ''}${address}]`;
  if (!/[:.]/.test(address) || prefix > width || !URL.canParse(url)) return null;
  const [head, tail = []] = new URL(url).host.split('::').map((half) => half.match(/\w+/g) ?? []);
  const groups = [...head, ...Array(8 - head.length - tail.length).fill('0'), ...tail];
  const shift = BigInt(width - (prefix ?? width));
  const network = BigInt(`0x${groups.map((group) => group.padStart(4, '0')).join('')}`) >> shift;
  return { network, shift, v4: (network << shift) >> 32n === 0xffffn };
}

function contains(rule, address) {
  const [range, ip] = [rule, address ?? ''].map(rangeOf);
  return range && ip && range.v4 === ip.v4 && ip.network >> range.shift === range.network;
}

const admits = ({ mode, rules }, address) =>
  mode === 'all' || (mode === 'rules' && rules.some((rule) => contains(rule, address)));

const settingsOf = ({ properties: { publicNetworkAccess, networkAcls } }) => ({
  mode: /^disabled$/i.test(publicNetworkAccess) ? 'none'
    : /^deny$/i.test(networkAcls.defaultAction) ? 'rules' : 'all',
  rules: networkAcls.ipRules.map((rule) => rule.value),
  trusted: !/^none$/i.test(networkAcls.bypass),
});

function entered(data, before) {
  const rules = [...new Set(data.get('rules').match(/[^\s,;]+/g))];
  const wrong = rules.find((rule) => !rangeOf(rule));
  if (wrong) throw new Error(`Rules: “${wrong}” must be an IP address or a CIDR range.`);
  if (rules.length > RULES_MAX) throw new Error('Rules: a vault can have at most 1,000 rules.');
  if (data.get('mode') === 'all' && rules.some((rule) => !before.includes(rule))) {
    throw new Error(`Admit: new rules have no effect with “${MODES.all}”. Choose “${MODES.rules}”.`);
  }
  return { mode: data.get('mode'), rules, trusted: data.has('trusted') };
}

async function save(vault, { mode, rules, trusted }) {
  await changeVault(vault, settingsOf, 'PATCH', '', {
    properties: {
      publicNetworkAccess: mode === 'none' ? 'Disabled' : 'Enabled',
      networkAcls: {
        defaultAction: { all: 'Allow', rules: 'Deny' }[mode],
        bypass: trusted ? 'AzureServices' : 'None',
        ipRules: rules.map((value) => ({ value })),
      },
    },
  });
  done(`Saved the firewall of ${vault.name}.`);
}

function edit(vault, address) {
  const { mode, rules, trusted } = settingsOf(vault);
  const consent = h('div', { hidden: true });
  const hint = 'One IP address or CIDR range on each line, such as 10.1.0.0/16. ' +
    `Your address is ${address ?? 'unknown'}.`;
  ask({
    title: `Firewall of ${vault.name}`,
    fields: [
      select('Admit', 'mode', Object.entries(MODES), mode),
      textarea('Rules', 'rules', hint, { value: rules.join('\n'), rows: 5, required: false }),
      checkbox('Also admit trusted services: scheduled backups and templates', 'trusted',
        { checked: trusted }),
      consent,
    ],
    submit: 'Save',
    async work(data) {
      const settings = entered(data, rules);
      consent.hidden = admits(settings, address);
      if (consent.hidden || data.has('consent')) return save(vault, settings);
      fill(consent, checkbox('Save even if this locks me out', 'consent'));
      consent.querySelector('input').focus();
      const problem = address ? `These settings refuse your address, ${address}.`
        : 'The node did not report your address, so these settings may refuse it.';
      throw new Error(`${problem} You would lose access to the vault's objects and audit ` +
        'records, but could still change the firewall. Nothing has been saved yet.');
    },
  });
}

export async function firewallPage(name) {
  const vault = await findVault(name);
  const { clientAddress: address } = await management.get(`${vault.id}/placement`);
  const settings = settingsOf(vault);
  const verdict = admits(settings, address) ? badge('Admitted', 'good') : badge('Refused', 'bad');
  return [
    heading('h2', 'Firewall', refreshButton(), button('Edit', () => edit(vault, address))),
    facts({
      Admits: MODES[settings.mode],
      'Trusted services': settings.trusted ? 'Always admitted' : 'Treated like other clients',
      'Your address': address ? [code(address), ' ', verdict] : 'Unknown',
    }),
    heading('h3', 'Rules'),
    settings.mode !== 'rules' && settings.rules.length > 0 && notice('These rules have no effect ' +
      `while the firewall admits ${MODES[settings.mode].toLowerCase()}.`, 'warn'),
    await listing({
      label: 'Rules',
      pages: [{ value: settings.rules }].values(),
      words: (rule) => rule,
      empty: 'This firewall has no rules.',
      columns: {
        'Address or range': (rule) =>
          [code(rule), contains(rule, address) && [' ', badge('Matches your address')]],
      },
    }),
  ];
}
