// Runs an always-on peer for hours, with a topic, a document, content and a mapped port. Clients
// come and go over TCP and WebRTC. In simulated time, the clocks of the peer, the edge and the
// clients all jump forward together between connections.

import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { nodeStatus } from '../../../client/node.ts'
import { LEASE_SECONDS } from '../../../protocol/features/node/limits.ts'
import { TestRouter } from '../../features/node/router.ts'
import { connectInNode } from '../../support/clients/node-client.ts'
import type { LongRunResult } from '../../support/long-run.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { installClock, jump } from '../../support/time/jumping-clock.ts'
import { PeerProcess, until } from './peer-process.ts'
import type { Sample } from './probe.ts'

export interface SoakOptions {
  readonly minutes: number
  readonly visits: number
  readonly isSimulated: boolean
  print(line: string): void
}

const STEP_MS = 60_000
const MESSAGES = 20
/** Maximum heap growth, measured over the second half of the run, when all code has been loaded. */
const HEAP_GROWTH_MB_MAX = 0.5
const RSS_GROWTH_MB_MAX = 15

export async function soak({
  minutes,
  visits,
  isSimulated,
  print,
}: SoakOptions): Promise<LongRunResult> {
  using stack = new DisposableStack()
  const directory = mkdtempSync(join(tmpdir(), 'waypost-soak-'))
  stack.defer(() => rmSync(directory, { recursive: true }))

  if (isSimulated) {
    installClock()
  }

  await using edge = await startCloudEdge({ cloud: false, vars: { FEATURES: '*', NETWORKS: '*' } })
  using router = await TestRouter.start('pcp', 4_000)
  const owner = await connectInNode(edge.url, { identity: 'owner', directory })
  const invitation = await (await openPrivateDocument(owner, 'notes').ready).members.invite('read')
  const cid = await (await openDht(owner).ready).put(randomBytes(2_000_000))
  await owner.room('owner').ready
  await (await openDht(owner).ready).announce({ rooms: ['owner'] })

  const tasks = ['--topic', 'news', '--document', invitation, '--content', cid, '--relay']
  const args = [edge.url, ...tasks, '--directory', directory, '--gateway', router.gateway]
  await using peer = new PeerProcess(args, isSimulated ? { CLOCK_JUMPS: 'yes' } : {})
  const id = await peer.prints(/ id (\w+)/)

  for (const kind of ['topic', 'document', 'content', 'room downloads']) {
    await peer.prints(new RegExp(`${kind} .*: active`))
  }

  await (await openDht(owner).ready).forget(cid)
  await owner.close()

  const faults: string[] = []
  const samples: Sample[] = []
  const startMs = Date.now()

  for (let number = 1; number <= visits; number++) {
    await visit(edge.url, directory, id).catch(({ message }) =>
      faults.push(`visit ${number}: ${message}`),
    )

    const nextMs = startMs + (number * minutes * 60_000) / visits
    if (!isSimulated) {
      await sleep(Math.max(0, nextMs - Date.now()))
    }

    while (isSimulated && Date.now() < nextMs) {
      jump(STEP_MS)
      await edge.advance(STEP_MS)
      await peer.ask(STEP_MS)
    }

    const sample = await peer.ask('sample')
    samples.push(sample)

    const columns = Object.entries(sample).map(([name, value]) => `${name} ${value.toFixed(2)}`)
    print(`minute ${Math.round((Date.now() - startMs) / 60_000)}: ${columns.join(', ')}`)
  }

  await using reader = await connectInNode(edge.url)
  await (await openDht(reader).ready)
    .get(cid)
    .catch(({ message }) => faults.push(`content: ${message}`))

  const code = await peer.stop()
  print(peer.output.replace(/^.* (?:port mapping: public|\d+ links).*\n/gm, ''))

  if (code !== 0 || !peer.output.endsWith('ended by itself\n')) {
    faults.push('the process did not end by itself')
  }

  return judge(samples, router, faults)
}

/**
 * The owner edits the document. The owner and a new client then link to the peer and exchange
 * messages on the topic.
 */
async function visit(edge: string, directory: string, peer: string): Promise<void> {
  await using owner = await connectInNode(edge, { identity: 'owner', directory })
  await using guest = await connectInNode(edge, { tcp: false })
  const [ours, theirs] = [
    await openTopic(owner, 'news').ready,
    await openTopic(guest, 'news').ready,
  ]
  let onAddresses = 0
  theirs.on('message', () => void onAddresses++)

  for (const each of [owner, guest]) {
    await until('a direct link to the peer', () =>
      nodeStatus(each).connections.some((link) => link.peer === peer),
    )
  }

  for (let i = 0; i < MESSAGES; i++) {
    await ours.send(randomBytes(1_000))
  }

  const notes = await openPrivateDocument(owner, 'notes').ready
  notes.doc.getText().insert(0, 'another visit. ')
  await until('the end of the visit', () => onAddresses === MESSAGES && notes.saved === 'edge')
}

function judge(
  samples: readonly Sample[],
  { requests }: TestRouter,
  faults: string[],
): LongRunResult {
  const [middle, last] = [samples[samples.length >> 1], samples.at(-1)] as [Sample, Sample]
  const gapsMs = requests.slice(1).map(({ atMs }, i) => atMs - (requests[i]?.atMs ?? 0))

  if (last.dataMb - middle.dataMb > HEAP_GROWTH_MB_MAX) {
    faults.push('the heap grew')
  }

  if (last.rssMb - middle.rssMb > RSS_GROWTH_MB_MAX) {
    faults.push('the resident memory grew')
  }

  if (last.files > middle.files + 2) {
    faults.push('the number of open files grew')
  }

  if (Math.max(...gapsMs) >= LEASE_SECONDS * 1_000) {
    faults.push('a lease ran out')
  }

  if (requests.at(-1)?.seconds !== 0) {
    faults.push('the mapping was not removed')
  }

  const counts = {
    renewals: requests.length - 2,
    'longest lease used, s': Math.round(Math.max(...gapsMs) / 1_000),
  }

  return { faults, counts }
}
