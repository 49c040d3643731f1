// Which test files run when. The choice never depends on what has changed, and a file runs whole.
//
// - `standard` is what `npm test` runs, in about four minutes on two cores. It protects users.
// - `integration` is what CI runs after that, so that both take well under thirty minutes.
// - `all` runs every night and before a release.
//
// A new file needs no entry here. A machine test or a simulation joins `standard`. A test in
// workerd joins `integration`, as does a test with a real edge whose name says that it is about
// access or attacks. The other tests with real parts cost far more, and run only with `all`.
//
// A pattern is a file's name without `.test.ts`, after any of the folders that it is in. So
// `mail/*.client` matches at any depth below any folder named `mail`.

import { globSync } from 'node:fs'
import { root, withForwardSlashes } from '../scripts/paths.ts'

const WITH_REAL_PARTS = ['*.{browser,build,client,edge,faults,recipes}']

/** These test the documentation, the repository and the tests' own tools, and not the product. */
const TOOLING = [
  'project/{docs,repository}/*',
  'support/released',
  'faults/history/check',
  'simulator.sim',
]

/** These need no edge, but start compilers and commands, measure, or play long scenarios. */
const SLOW = [
  'agreement/proofs',
  'attachments/transfers.sim',
  'compute/averaging.sim',
  'connections/{limits.sim,topology}',
  'contract/{durability,readiness,devices,outcomes}.sim',
  'contract/rooms/{delivery,membership,recipients,timeouts}.sim',
  'dag/dag.sim',
  'dht/{mesh.sim,discovery}',
  'documents/{checkpoints,hostile-members,offline-attachments,presence}.sim',
  'documents/{identity-replacement,interruptions,life-cycle,room-document,schedules,typists}.sim',
  'load-balancing/strategies.sim',
  'mail/{forgeries,implementations,secrecy,bursts.sim,refused-puts.sim}',
  'mail-history/*.sim',
  'private/{attacks,routes}.sim',
  'project/{removed-device.sim,cli,vars,worker-bundle}',
  'server/large-log',
  'streams/schedules',
  'topics/{losses.sim,topics.sim,unreliable-traffic}',
  'users/verification.sim',

  // Rooms and links.
  '{broadcasts.sim,host.sim,send-queue,server/invariants}',
  '{crowded-room,extra-connections,link-lifetime}.sim',
]

/** This needs no edge either, but takes too long even for CI. */
const TOO_SLOW = ['year.sim']

/** The tests with real parts that `npm test` runs. */
const STANDARD = [
  // The short form of the contract suite, besides its quicker simulations.
  'contract/{messages,file-labels,mail,documents}.client',

  // Who gets in, and what they may do there.
  '{admission,passes,leases,rate-limit,load-shedding,route-access}.edge',
  '{link-rights,socket-rights,users/attacks}.client',

  // Rooms, links and messages.
  '{membership,refusals,stale-sockets}.edge',
  'core/{http,tunnel,turn}.edge',
  'core/{transport,forgery}.client',

  // Stored data must not be lost, repeated or forged.
  'mail/{mailbox-*,store}.edge',
  'documents/recovery.client',
  'dht/{http,shard-store}.edge',
  'dht/{block-server,block-store}.client',

  // The remaining features.
  'admin/{blacklist,drain,protection,storage}.edge',
  'agreement/closed-edge.client',
  'compat/*.edge',
  'compute/compute.client',
  'connections/origin.edge',
  'media/early-signals.client',
  'monitoring/{attempts,metrics}.edge',
  'node/identity.client',
  'peer-exchange/attacks.client',
  'private/private.edge',
  'react/server.client',
  'topics/relay.edge',

  // What only a browser can show.
  'webrtc/connection.browser',
]

/** The tests with real parts that CI runs, unless `npm test` has already run them. */
const INTEGRATION = [
  'contract/*',
  '*.edge',

  // Access control, and the features that hold users' data and keys.
  '{access,*attacks,closed-edge}.client',
  'core/{access,admission}/*.client',
  'project/{removed-device,stale-sockets}.client',
  '{documents,mail,server,users}/*.client',
  'serve-bodies.build',

  // The way from a clone or the package to a running app.
  'project/{doctor,example-logins,test-runner,turn-setup,wrangler-*}.client',
  'project/{start.faults,imports.build,package.build,releases/*.client}',

  // Other data that must survive outages and crashes.
  'admin/backup.client',
  'attachments/attachments.client',
  'core/{compression,invalid-arguments,partysocket,passwords,room-cryptography,streams}.client',
  'core/{identity-secret,storage,tab-lock}.client',
  'dag/dag.client',
  'dht/{balancer,content,departure}.client',
  '{project/object-calls,recipes/named-versions,topics/verification}.client',
  '{short,mail/mailbox}.faults',

  // Pages, browser storage, calls and TURN.
  'core/{storage,page-size,large-files,relay,turn}.browser',
  '{documents,calls,readme,react,server/login}.browser',
]

const WITH_CHROMIUM = [
  '*.browser',
  '{conformance,first-app}.build',
  'examples/{functions,nextjs,partykit,workspace}.build',
  'short.faults',
  '{pages,webassembly}.recipes',
]

const all = globSync('test/**/*.test.ts', { cwd: root, exclude: ['**/node_modules'] })
  .map(withForwardSlashes)
  .sort()

/** Throws if a pattern matches nothing, so that a renamed file cannot drop out unnoticed. */
function findFiles(patterns: readonly string[]): ReadonlySet<string> {
  const files = patterns.flatMap(expandBraces).flatMap((pattern) => {
    const source = `/${pattern}.test.ts`
      .replaceAll('.', '\\.')
      .replaceAll('/', '/(?:.+/)?')
      .replaceAll('*', '[^/]*')
    const expression = new RegExp(`${source}$`)
    const matches = all.filter((file) => expression.test(file))
    if (matches.length === 0) {
      throw new Error(`test/suites.ts lists ${pattern}, but there is no such test`)
    }

    return matches
  })

  return new Set(files)
}

export function expandBraces(pattern: string): string[] {
  const [braces, choices = ''] = /\{(.+?)\}/.exec(pattern) ?? []
  if (braces === undefined) {
    return [pattern]
  }

  return choices.split(',').flatMap((choice) => expandBraces(pattern.replace(braces, choice)))
}

const needListing = findFiles([...WITH_REAL_PARTS, ...TOO_SLOW])
const postponed = findFiles([...TOOLING, ...SLOW])
const listedInStandard = findFiles(STANDARD)
const listedInIntegration = findFiles(INTEGRATION)

const isStandard = (file: string) =>
  needListing.has(file) ? listedInStandard.has(file) : !postponed.has(file)
const isInCi = (file: string) => !needListing.has(file) || listedInIntegration.has(file)

export const SUITES = {
  standard: all.filter(isStandard),
  integration: all.filter((file) => isInCi(file) && !isStandard(file)),
  all,
}

/** Without Chromium, these files are reported as skipped instead of being imported. */
export const FILES_WITH_CHROMIUM = findFiles(WITH_CHROMIUM)
