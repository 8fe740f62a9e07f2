// Routes the URL fragment to a page. All pages share one document, because unloading it ends the session.
import { accessPage } from './access.js';
import { VAULT_NAME, checkName, signOut, whoami } from './api.js';
import { auditPage } from './audit.js';
import { clusterPage } from './cluster.js';
import { deletedObjectsPage } from './deleted.js';
import { announce, button, failure, fill, h, heading, quiet, refreshButton, tabs, withProgress } from './dom.js';
import { firewallPage } from './firewall.js';
import { groupPage, groupsPage } from './groups.js';
import { KINDS } from './kinds.js';
import { changePassword, finishSignOn, loginPage } from './login.js';
import { objectPage, objectsPage } from './objects.js';
import { deletedVaultsPage, overviewPage, vaultsPage } from './vaults.js';

const VAULT_PAGES = [
  { path: 'overview', title: 'Overview', page: overviewPage },
  ...KINDS.map((kind) => ({ ...kind, page: (vault, name) => (name ? objectPage(vault, kind, name) : objectsPage(vault, kind)) })),
  { path: 'deleted', title: 'Deleted', page: deletedObjectsPage },
  { path: 'access', title: 'Access', page: accessPage },
  { path: 'firewall', title: 'Firewall', page: firewallPage },
  { path: 'audit', title: 'Audit', page: auditPage },
];

const PAGES = [
  { path: 'vaults', title: 'Vaults', page: (name, ...rest) => (name ? vaultPage(name, ...rest) : vaultsPage()) },
  { path: 'deleted', title: 'Deleted vaults', page: deletedVaultsPage },
  { path: 'groups', title: 'Groups', page: (id) => (id ? groupPage(id) : groupsPage()) },
  { path: 'cluster', title: 'Cluster', page: clusterPage },
];

const menu = (label, base, pages, current) =>
  tabs(label, `${base}/${current}`, pages.map(({ title, path }) => [title, `${base}/${path}`]));

async function open(pages, path, level, ...parts) {
  const found = pages.find((each) => each.path === path);
  if (!found) return heading(level, 'Page not found');
  try {
    return await found.page(...parts);
  } catch (error) {
    return [heading(level, found.title, refreshButton()), failure(error)];
  }
}

async function vaultPage(name, path = 'overview', object) {
  checkName('vault', name, VAULT_NAME);
  return [heading('h1', name), menu('Vault', `#/vaults/${name}`, VAULT_PAGES, path), await open(VAULT_PAGES, path, 'h2', name, object)];
}

const main = document.querySelector('main');
let latest = 0;

async function show(news, tone) {
  const request = ++latest;
  const who = whoami();
  const [path = 'vaults', ...parts] = location.hash.split('/').slice(1).filter(Boolean);
  announce(); // clear the old message now, so that an error reported during loading stays visible
  main.inert = true; // the old content is out of date, so block interaction with it
  const content = who ? await withProgress(() => open(PAGES, path, 'h1', ...parts)) : loginPage();
  if (request !== latest) return;
  fill(document.getElementById('menu'), who && [
    menu('Main', '#', PAGES, path),
    h('div', { class: 'who' }, quiet(who.name),
      who.hasPassword && button('Change password', changePassword), button('Sign out', () => signOut())),
  ]);
  fill(main, content).inert = false;
  const titles = [parts.length > 0 && main.querySelector('h2'), main.querySelector('h1')].filter(Boolean);
  document.title = [...titles.map((title) => title.textContent), 'kluis'].join(' · ');
  scrollTo(0, 0);
  (main.querySelector('[autofocus]') ?? titles[0]).focus();
  if (news) announce(news, tone);
}

function leave(reason) {
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
  show(reason, 'bad');
}

addEventListener('hashchange', () => leave());
addEventListener('signedout', (event) => leave(event.detail));
addEventListener('changed', (event) => whoami() && show(event.detail));
addEventListener('pagehide', () => signOut()); // otherwise the browser's Back button would restore the session
finishSignOn().then((problem) => show(problem, 'bad'));
