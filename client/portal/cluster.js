// The Cluster page, which shows the health of regions and nodes, their replication lag, and the
// changes of regions and moves of vaults that the cluster carries out.
import { management } from './api.js';
import { badge, count, fill, h, heading, notice, quiet, refreshButton, table, time } from './dom.js';

const CERTIFICATE_DAYS = 30;
const ARCHIVE_AGE_MAX_MS = 60_000; // The limit of the check "archive".

const groupName = ({ id, home }) => (id === 0 ? 'Cluster metadata' : `Vaults of ${home} (group ${id})`);
const endsSoon = (when) => when && Date.parse(when) < Date.now() + CERTIFICATE_DAYS * 86_400_000;
const seconds = (ms) => `${Math.floor(ms / 1000).toLocaleString('en')} s`;

// During a rolling upgrade, a leader of release 0.19 reports all archivers as one.
const archiversOf = ({ archive }) => (archive?.archivers.length === 0 ? [archive] : archive?.archivers ?? []);
const archiverName = ({ principal, destination }) => principal && `${principal} to ${destination ?? 'an unnamed destination'}`;
const isCurrent = ({ empty, lagMs, silentMs }) => !empty && Math.max(lagMs, silentMs) <= ARCHIVE_AGE_MAX_MS;

// Returns one text for each archiver that is not current in some group.
function archiveProblems(groups) {
  const texts = new Map();
  for (const group of groups) {
    for (const archiver of archiversOf(group).filter((each) => each.problem || !isCurrent(each))) {
      const archive = archiver.id ? `The archive by ${archiverName(archiver)}` : 'The archive';
      const retire = archiver.id ? ` If you no longer use it, run kluis archive retire --id ${archiver.id}.` : '';
      if (group.id === 0 && archiver.problem) {
        texts.set(archiver.id ?? '', `${archive} cannot be restored: ${archiver.problem}.`);
      } else if (!texts.has(archiver.id ?? '')) {
        texts.set(archiver.id ?? '', `${archive} is not current. Check that kluis archive run is running, and read its log.${retire}`);
      }
    }
  }
  const heldUp = groups.some((group) => group.id === 0 && !group.leader) && groups.some((group) => group.archive);
  return [...texts.values(), heldUp && 'No write is archived while the cluster metadata has no leader.'];
}

// A node whose status could not be read lists no problems, and has only the reason of its health check.
function problemsOf({ problems, trouble, certificateExpires }) {
  if (problems.length > 0) return problems.map(({ message, advice }) => `${message}. ${advice}`);
  return [trouble && `${trouble}.`, endsSoon(certificateExpires) && `the certificate expires in less than ${CERTIFICATE_DAYS} days.`].filter(Boolean);
}

function whyNoLeader({ unreachableLeader }, nodes) {
  if (unreachableLeader) return `the leader ${unreachableLeader} cannot be reached from this node, so writes must go to another node`;
  if (nodes.some(({ answers, connectedToAny }) => !answers && connectedToAny)) return 'no leader answers here, but one may be behind a cut link';
  return 'no leader is elected, so writes are unavailable';
}

function problems({ nodes, groups, regions }) {
  const inactive = regions?.flatMap((region) => region.inactiveGroups) ?? []; // These hold no vaults, so no write needs them.
  const reporters = new Map(); // Each text is shown once, with all the nodes that report it.
  for (const node of nodes) {
    for (const text of problemsOf(node)) reporters.set(text, [...(reporters.get(text) ?? []), node.name]);
  }
  return [
    ...groups.map((group) => !group.leader && !inactive.includes(group.id) && `${groupName(group)}: ${whyNoLeader(group, nodes)}.`),
    ...nodes.map(({ name, region, answers, connectedToAny }) => !answers
      && `${name} in ${region} does not answer${connectedToAny ? ' here, but another node is connected to it' : ''}.`),
    ...[...reporters].map(([text, names]) => `${names.join(', ')}: ${text}`),
    ...archiveProblems(groups.filter((group) => !inactive.includes(group.id))),
  ].filter(Boolean);
}

function nodeState(node) {
  const { answers, trouble, drained } = node;
  if (!answers) return badge('No answer', 'bad');
  if (trouble) return badge('Unhealthy', 'warn');
  if (drained) return badge('Drained');
  return problemsOf(node).length > 0 ? badge('Up, with problems', 'warn') : badge('Up', 'good');
}

// Describes a member's lag. A disconnected member is reported even without lag, since it would miss the next write.
function memberLag({ connected, lagEntries, lagMs }) {
  const lacks = lagEntries ? `${count(lagEntries, 'entry', 'entries')}, ${(lagMs / 1000).toFixed(1)} s` : null;
  if (!connected) return lacks ? `not connected, ${lacks}` : 'not connected';
  return lacks ?? 'not known';
}

function lag({ members }) {
  const behind = members.filter((member) => member.lagEntries !== 0 || !member.connected);
  if (behind.length === 0) return members.length > 0 ? 'None' : 'Not known';
  return behind.map((member) => h('div', {}, `${member.node}: ${memberLag(member)}`));
}

function archiverLag({ empty, lagMs }) {
  if (empty) return 'Cannot be restored';
  return lagMs === 0 ? 'Has every write' : `${seconds(lagMs)} behind`;
}

function archiveState(group) {
  if (!group.archive) return group.leader ? 'Not archived' : 'Not known';
  return archiversOf(group).flatMap((archiver) => [
    h('div', {}, archiver.id ? `${archiverName(archiver)}: ` : '', archiverLag(archiver)),
    h('div', {}, quiet(`Archiver called ${seconds(archiver.silentMs)} ago`)),
  ]);
}

const ACTIONS = { add: 'Adding', update: 'Updating', remove: 'Removing', evacuate: 'Evacuating' };
const TONES = { active: 'good', done: 'good', failed: 'bad', witness: '', cancelled: '', evacuated: '' };
const stateBadge = (state) => badge(state === 'waiting' ? 'No nodes yet' : state[0].toUpperCase() + state.slice(1), TONES[state] ?? 'warn');

function changeNotice({ action, region, started, step, stepsLeft }) {
  const left = stepsLeft > 0 && `, ${count(stepsLeft, action === 'evacuate' ? 'vault' : 'step')} left`;
  return notice([`${ACTIONS[action] ?? action} the region ${region}`, started && [' since ', time(started)], left, step && `: ${step}`]);
}

function regionState({ name, state }, nodes) {
  const own = nodes.filter((node) => node.region === name);
  const silent = own.filter((node) => !node.answers).length;
  if (silent === own.length && silent > 0) return [state !== 'active' && [stateBadge(state), ' '], badge('No answer', 'bad')];
  return silent > 0 && state === 'active' ? badge(`Active, ${count(silent, 'node')} down`, 'warn') : stateBadge(state);
}

const regionsSection = ({ regions, nodes }) => [
  heading('h2', 'Regions'),
  table('Regions', {
    Name: (region) => region.name,
    State: (region) => regionState(region, nodes),
    Geography: (region) => region.geography,
    'Paired with': (region) => region.pair ?? 'None',
    Vaults: (region) => region.vaults.toLocaleString('en'),
  }, regions),
];

function moveProgress({ phase, records, pausedMs, detail }) {
  const pause = phase === 'done' ? `, writes paused for ${pausedMs.toLocaleString('en')} ms` : '';
  return [`${count(records, 'record')} copied${pause}`, detail && h('div', {}, detail)];
}

// Lists the running moves first, and then the newest.
const movesSection = (moves) => [
  heading('h2', 'Vault moves'),
  table('Vault moves', {
    Vault: (move) => move.vault,
    Phase: (move) => stateBadge(move.phase),
    From: (move) => `${move.fromLocation} (group ${move.fromGroup})`,
    To: (move) => `${move.toLocation} (group ${move.toGroup})`,
    Started: (move) => time(move.started),
    Progress: moveProgress,
  }, moves.toSorted((a, b) => Boolean(a.ended) - Boolean(b.ended) || b.started.localeCompare(a.started))),
];

const RESULTS = { passed: ['Passed', 'good'], failed: ['Failed', 'bad'] };

// The page is green only if the nodes report no problem, and every check was made and has passed.
function verdictOf(findings, isHealthy) {
  const named = (fits) => [...new Set(findings.filter(fits).map(({ check }) => check))];
  const failed = named(({ result }) => result === 'failed');
  const unknown = named(({ result }) => !RESULTS[result]);
  if (failed.length + unknown.length === 0) return isHealthy && notice('All nodes are healthy, and all checks have passed.', 'good');
  return notice([
    isHealthy && 'The nodes report no problem. ',
    failed.length > 0 && `${count(failed.length, 'check')} failed: ${failed.join(', ')}. `,
    unknown.length > 0 && `Not checked: ${unknown.join(', ')}. `,
    'See Checks below.',
  ], failed.length > 0 ? 'bad' : 'warn');
}

const checksTable = (findings) => table('Checks', {
  Check: (finding) => finding.check,
  Result: (finding) => badge(...RESULTS[finding.result] ?? ['Not checked', 'warn']),
  Nodes: (finding) => finding.nodes.join(', '),
  Finding: ({ message, advice }) => [message, advice && h('div', {}, quiet(advice))],
}, findings.toSorted((a, b) => (a.result === 'passed') - (b.result === 'passed')));

// Returns the verdict and the section of the checks. They load after the rest of the page, because a silent node delays them.
function checks(isHealthy) {
  const verdict = h('div', { role: 'status' }, notice('Checking the cluster…'));
  const section = h('div', {});
  management.get('/providers/Kluis.Cluster/checks').then(({ value }) => {
    fill(verdict, verdictOf(value, isHealthy));
    fill(section, heading('h2', 'Checks'), checksTable(value));
  }).catch((error) => fill(verdict, notice(`The checks could not be made: ${error.message}`, 'warn')));
  return [verdict, section];
}

export async function clusterPage() {
  const cluster = await management.get('/providers/Kluis.Cluster/status');
  const found = problems(cluster);
  const [verdict, checksSection] = checks(found.length === 0);
  function leader(group) {
    if (group.unreachableLeader) return [`${group.unreachableLeader} `, badge('No answer', 'warn')];
    if (!group.leader) return badge('No leader', 'bad');
    const region = cluster.nodes.find((node) => node.name === group.leader)?.region;
    if (!region) return group.leader; // A removed node leads until it has handed over.
    return [`${group.leader} in ${region} `, group.id !== 0 && region !== group.home && badge('Failed over', 'warn')];
  }
  return [
    heading('h1', 'Cluster', refreshButton()),
    h('p', {}, quiet([`${cluster.name} in ${cluster.geography}, as of `, time(Date.now() / 1000, 'medium')])),
    found.map((text) => notice(text, 'warn')),
    verdict,
    cluster.topologyChange && changeNotice(cluster.topologyChange),
    cluster.regions && regionsSection(cluster),
    heading('h2', 'Replication'),
    table('Replication', {
      Data: groupName,
      'Mirrored to': (group) => (group.id === 0 ? 'All nodes' : group.mirror ?? 'No other region'),
      'Served by': leader,
      Lag: lag,
      ...(cluster.groups.some((group) => group.archive) && { Archive: archiveState }),
    }, cluster.groups),
    heading('h2', 'Nodes'),
    table('Nodes', {
      Name: (node) => node.name,
      Region: (node) => node.region,
      State: nodeState,
      Role: (node) => (node.witness ? 'Witness' : node.standby ? 'Standby' : 'Voter'),
      Version: (node) => node.version,
      'Certificate expires': (node) => time(node.certificateExpires),
    }, cluster.nodes),
    cluster.moves?.length > 0 ? movesSection(cluster.moves) : null,
    checksSection,
  ];
}
