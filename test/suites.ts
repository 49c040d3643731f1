// Which test files run when. The choice never depends on what has changed, and a file runs whole.
//
// - `standard` is what `npm test` runs, in about four minutes on two cores. It protects users.
// - `integration` is what CI runs after that. Both together must stay well under an hour.
// - `all` adds the files that are listed as slow. It runs every night and before a release.
//
// A new file needs no entry here. A machine test or a simulation joins `standard`, and a test with
// real parts joins `integration`. After a run, dist/test-report.json has each file's duration.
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
const LONGER = [
  'agreement/{proofs,pruning.sim}',
  'attachments/transfers.sim',
  'blacklist/sleeping-rooms.sim',
  'compute/averaging.sim',
  'connections/{limits.sim,topology}',
  'contract/{agreement,connections,dag}/*.sim',
  'contract/{durability,feeds,readiness,devices,outcomes}.sim',
  'project/refused-writes.sim',
  'contract/rooms/{audience,delivery,membership,priorities,recipients,timeouts}.sim',
  'core/success.worker',
  'dag/{allowance,dag}.sim',
  'dht/{mesh.sim,discovery}',
  'documents/{checkpoints,feed-attacks,hostile-members,live-edits,offline-attachments,presence}.sim',
  'documents/{identity-replacement,interruptions,life-cycle,room-document,schedules,typists}.sim',
  'load-balancing/failover.sim',
  'mail/{forgeries,implementations,secrecy,bursts.sim,refused-puts.sim}',
  'monitoring/visits.sim',
  'private/{attacks,idle,routes}.sim',
  'project/{endless-joins.sim,ledger-outage.sim,removed-device.sim,cli,vars,worker-bundle}',
  'server/large-log',
  'streams/schedules',
  'topics/{losses.sim,mesh.sim,topics.sim,unreliable-traffic}',
  'users/verification.sim',

  // Rooms and links.
  '{broadcasts.sim,host.sim,send-queue,server/invariants}',
  '{crowded-room,extra-connections,hostile-member,link-lifetime,shared-address}.sim',
]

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

/**
 * CI has no time for these. Name each file, without a wildcard, so that a new one joins CI. A test
 * checks that this list leaves every row of docs/original-designs.md with some evidence in CI.
 */
const SLOW = [
  // These install, build or serve whole applications.
  '{conformance,apps/frameworks,cli/deploy,cli/serve,server/functions}.build',
  'examples/{examples.browser,nextjs.build,types.build,workspace.build}',
  '{automerge,pages,tinybase,types,webassembly}.recipes',
  'project/{build-removal.client,built-site.browser,operations.client,start.browser}',
  'ipfs/{delegated-routing,unixfs}.client',

  // These kill, flood or throttle real processes.
  'core/{compression,flaky-proxy,flood,foreign-clients,presence,slow-member,storage,tracing}.faults',
  '{admin/attack,dht,mail,mail/failover,peerjs,tracker,y-webrtc}.faults',

  // These run many peers, move much data, or wait for long timers.
  'year.sim',
  'admin/{cloud,drain,stores}.client',
  'agreement/{agreement,devices,many-sockets,network,passwords}.client',
  '{attachments/large,parties,quality-of-service}.client',
  'connections/{bandwidth/messages,bandwidth/streams,relays}.client',
  'core/{failover,identities,large-room,link-queues}.client',
  'dht/{mesh,rendezvous}.client',
  'monitoring/{client-reports,cost,deployment}.client',
  'peer/{hop,peer}.client',
  'project/{allowances,cloud-edge,errors,handles,recovery,test-edge}.client',
  'topics/{clusters,mesh-access,slow-reader}.client',

  // Each of these starts Chromium, and most open many pages.
  '{agreement,compute,overlay,peer-exchange,late-listeners,passkey,react/features}.browser',
  'compat/{parties,peerjs,trystero,y-webrtc}.browser',
  'core/{crypto,identities,proof-of-work,page-lifecycle,platforms,reload}.browser',
  'core/{cursors,early-stream,eight-peers,long-stream,streams,transfer}.browser',
  'dashboard/{doctor,network,shell}.browser',
  'dht/{dht,mesh,provider-loss}.browser',
  'documents/{editors,storage-first}.browser',
  'mail/{crypto,mail}.browser',
  'monitoring/{attempts,dashboard-cost}.browser',
  '{node/chromium,private/dashboard,private/lost-lock}.browser',
  'topics/{dashboard,platforms,topics}.browser',
]

const WITH_CHROMIUM = [
  '*.browser',
  '{conformance,apps/*,two-releases}.build',
  'examples/{nextjs,partykit,worker,workspace}.build',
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

const needListing = findFiles(WITH_REAL_PARTS)
const postponed = findFiles([...TOOLING, ...LONGER])
const listedInStandard = findFiles(STANDARD)
const slow = findFiles(SLOW)

const isStandard = (file: string) =>
  needListing.has(file) ? listedInStandard.has(file) : !postponed.has(file)
const inCi = all.filter((file) => !slow.has(file))

export const SUITES = {
  standard: inCi.filter(isStandard),
  integration: inCi.filter((file) => !isStandard(file)),
  all,
}

/** Without Chromium, these files are reported as skipped instead of being imported. */
export const FILES_WITH_CHROMIUM = findFiles(WITH_CHROMIUM)
