// Which test files run when. The choice never depends on what has changed, and a file runs whole.
//
// - `standard` is what `npm test` runs, in about four minutes on two cores.
// - `integration` is what CI runs after that, so that both fit into twenty minutes.
// - `all` runs every night and before a release.
//
// The contract suite always runs whole in CI, because `integration` takes whatever `standard`
// leaves.
//
// A new machine test or simulation is part of `standard` by itself. Tests with real parts cost far
// more, so those are listed here by what they catch. Patterns leave out `test/` and `.test.ts`.

import { globSync } from 'node:fs'
import { posix } from 'node:path'
import { root, withForwardSlashes } from '../scripts/paths.ts'

const WITH_REAL_PARTS = ['**/*.{browser,build,client,edge,faults,recipes}']

/** These need no edge, but start compilers and commands, measure, or play long scenarios. */
const EXPENSIVE = [
  'agreement/proofs',
  'attachments/transfers.sim',
  'compat/y-websocket/memory',
  'compute/averaging.sim',
  'connections/{limits.sim,topology}',
  'contract/{documents/durability,documents/readiness,mail/devices,mail/outcomes}.sim',
  'contract/rooms/{delivery,membership,recipients,timeouts}.sim',
  'core/load-balancing/strategies.sim',
  'core/room/{broadcasts.sim,client/send-queue,host.sim,server/invariants}',
  'core/streams/schedules',
  'dag/dag.sim',
  'dht/mesh/{mesh.sim,discovery/discovery}',
  'documents/access/{hostile-members,identity-replacement}.sim',
  'documents/sync/{checkpoints,interruptions,life-cycle,presence,typists}.sim',
  'documents/{rooms/room-document,schedules/schedules,storage/offline-attachments}.sim',
  'mail/crypto/{forgeries,implementations,secrecy}',
  'mail/delivery/{bursts,refused-puts}.sim',
  'mail-history/*.sim',
  'private/{attacks,routes}.sim',
  'project/access/removed-device.sim',
  'project/{cli/cli,cli/vars,docs/docs-code,docs/reference,package/worker-bundle}',
  'project/repository/{long-runs,package-folders}',
  'server/large-log',
  'sim/clients/{crowded-room,extra-connections,link-lifetime}.sim',
  'topics/{simulation/losses.sim,simulation/topics.sim,machines/unreliable-traffic}',
  'users/verification.sim',
]

/** These need no edge either, but take too long even for CI. */
const VERY_EXPENSIVE = ['sim/clients/year/year.sim']

const STANDARD = [
  // Who gets in, and what they may do there.
  'core/admission/{admission,passes}.edge',
  'core/access/*.edge',
  'core/rate-limit/{rate-limit,load-shedding}.edge',
  'project/access/route-access.edge',
  'project/access/{link-rights,socket-rights}.client',
  'users/attacks.client',

  // Rooms, links and messages.
  'core/signaling-room/{membership,refusals,stale-sockets}.edge',
  'core/routes/{http,tunnel,turn}.edge',
  'core/edge-connection/transport.client',
  'contract/rooms/file-labels.client',
  'core/api/forgery.client',

  // Stored data must not be lost, repeated or forged.
  'mail/edge/{mailbox-expiry,mailbox-http,mailbox-socket,store}.edge',
  'documents/sync/recovery.client',
  'dht/{http,shard-store}.edge',
  'dht/{block-server,block-store}.client',

  // The remaining features.
  'admin/{blacklist/blacklist,drain/drain,protection/protection,recovery/storage}.edge',
  'agreement/closed-edge.client',
  'compat/*/*.edge',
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
  'core/webrtc/connection.browser',
]

const INTEGRATION = [
  ...EXPENSIVE,
  'contract/**/*',
  '**/*.edge',
  'project/{repository/test-runner,cli/turn-setup}.client',
  'core/streams/streams.client',
  'dag/dag.client',
  'recipes/named-versions.client',
  'project/features/object-calls.client',

  // The way from a clone or the package to a running app.
  'project/cli/{doctor.client,start.faults,wrangler-deploy.client,wrangler-dev.client}',
  'project/package/{imports,package}.build',
  'project/releases/*.client',

  // Access control and recovery from a theft.
  '**/{access,attacks,closed-edge}.client',
  'core/{access,admission}/*.client',
  'documents/access/{evasion,first-check,peer-rights,sharing,tokens}.client',
  'project/access/{removed-device,stale-sockets}.client',
  'project/cli/serve-bodies.build',
  'server/logins/*.client',
  'server/room-{attachments,log,successor}.client',
  'server/{hostile-callers,webhook}.client',
  'project/docs/example-logins.client',
  'users/*.client',

  // Data that must survive outages and crashes.
  'admin/recovery/backup.client',
  'attachments/attachments.client',
  'core/api/{compression,invalid-arguments,partysocket,passwords,room-cryptography}.client',
  'core/identity/{identity-secret,storage,tab-lock}.client',
  'dht/{balancer,content}.client',
  'dht/mesh/departure.client',
  'documents/{access/attachment-attacks,storage/log-and-storage}.client',
  'mail/delivery/{ageing,guarantees,mailbox-requests}.client',
  'topics/verification.client',
  'mail/attacks/false-answers.client',
  '{faults/short,mail/faults/mailbox}.faults',

  // Pages, browser storage, calls and TURN.
  'core/identity/storage.browser',
  'core/page/page-size.browser',
  'core/streams/large-files.browser',
  'core/webrtc/{relay,turn}.browser',
  'documents/storage/documents.browser',
  'media/calls.browser',
  'project/docs/readme.browser',
  'react/react.browser',
  'server/logins/login.browser',
]

const WITH_CHROMIUM = [
  '**/*.browser',
  'conformance/conformance.build',
  'examples/{functions,nextjs,partykit,workspace}.build',
  'faults/short.faults',
  'project/docs/first-app.build',
  'recipes/{pages,webassembly}.recipes',
]

const all = globSync('test/**/*.test.ts', { cwd: root, exclude: ['**/node_modules'] })
  .map(withForwardSlashes)
  .sort()

/** Throws if a pattern matches nothing, so that a renamed file cannot drop out unnoticed. */
function findFiles(patterns: readonly string[]): ReadonlySet<string> {
  const files = patterns.flatMap(expandBraces).flatMap((pattern) => {
    const glob = `test/${pattern}.test.ts`
    const matches = all.filter((file) =>
      glob.includes('*') ? posix.matchesGlob(file, glob) : file === glob,
    )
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

const costly = findFiles([...WITH_REAL_PARTS, ...EXPENSIVE, ...VERY_EXPENSIVE])
const chosen = findFiles(STANDARD)
const standard = all.filter((file) => chosen.has(file) || !costly.has(file))
const integration = [...findFiles(INTEGRATION)].filter((file) => !standard.includes(file))

export const SUITES = { standard, integration, all }

/** Without Chromium, these files are reported as skipped instead of being imported. */
export const FILES_WITH_CHROMIUM = findFiles(WITH_CHROMIUM)
