// Long runs over a state of fixed size, which show that storage, memory and a newcomer's download
// stop growing. One in twenty decisions is a withdrawal.

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { certificateBytes } from '../../../protocol/features/agreement/history.ts'
import type { Certificate } from '../../../protocol/features/agreement/types.ts'
import { Random } from '../../sim/random.ts'
import type { LongRun, LongRunResult } from '../../support/long-run.ts'
import { TrafficWorld } from '../dag/traffic-world.ts'
import type { Peer } from './simulation/world.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc')

/** By then, each of the four members has as many withdrawals as are remembered. */
const WARM_UP_DECISIONS = 700
const NEWCOMER_EXTRA_BYTES_MAX = 1_000_000
/** What may be added after the warm-up: one decision in storage, and compiled code in memory. */
const STORAGE_SLACK_BYTES = 25_000
const MEMORY_SLACK_BYTES = 3_000_000

type Sizes = Record<string, number>

const totalBytes = (decisions: Iterable<Certificate>) =>
  [...decisions].reduce((sum, each) => sum + certificateBytes(each), 0)

function measureMemory(): number {
  // A collection frees array buffers in the background, and the next one waits for that.
  collectGarbage()
  collectGarbage()

  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

/** `valueBytes` is the size of the decisions for the keys that the application and the DAG use. */
function judge(
  early: Sizes,
  late: Sizes,
  newcomerBytes: number,
  valueBytes: number,
): LongRunResult {
  const faults: string[] = []
  const counts: Record<string, unknown> = { newcomerBytes, valueBytes }

  for (const [name, bytes] of Object.entries(late)) {
    const slack = name === 'memory' ? MEMORY_SLACK_BYTES : STORAGE_SLACK_BYTES
    counts[name] = `${early[name]} to ${bytes} bytes`

    if (bytes > (early[name] as number) + slack) {
      faults.push(`${name} has grown from ${counts[name]}`)
    }
  }

  if (newcomerBytes > valueBytes + NEWCOMER_EXTRA_BYTES_MAX) {
    faults.push(`a newcomer has downloaded ${newcomerBytes} bytes`)
  }

  return { faults, counts }
}

/** Runs the machines of the edge, the agreement and a DAG. The size counts the decisions. */
export const machines: LongRun = {
  size: 100_000,
  run(size, { seed }) {
    const traffic = new TrafficWorld({ members: 4, seed, signatureMs: () => 0 })
    const { agreement: world, devices } = traffic
    const random = new Random(seed)
    const newcomer = world.peers.at(-1) as Peer
    const { log } = world
    world.withdraws = true
    world.moveTo(newcomer, 1)

    const decideUpTo = (count: number): Sizes => {
      while (log.ledger.lastNumber < count) {
        const { nextNumber, lastNumber } = log.ledger
        const peer = world.peers[Math.floor(nextNumber / 20) % devices.length] as Peer

        if (nextNumber % 10 === 0) {
          const key = nextNumber % 20 === 0 ? 'unpopular' : `key ${random.below(5)}`
          const proposal = world.proposal(peer.id, lastNumber, key, nextNumber)
          world.dispatch(peer, { kind: 'propose', proposal })
        } else {
          random.pick(devices).append()
        }

        const isDecided = () =>
          devices.every(({ id }) => world.byId.get(id)?.machine?.ledger.lastNumber === nextNumber)
        if (!world.queue.runUntil(isDecided, 600_000)) {
          throw new Error(`decision ${nextNumber} was not made`)
        }

        traffic.forgetRecords()
      }

      return {
        edge: totalBytes(log.history.decisions),
        device: totalBytes((world.peers[0] as Peer).disk.values()),
        memory: measureMemory(),
      }
    }

    const [early, late] = [decideUpTo(WARM_UP_DECISIONS), decideUpTo(size)]

    let newcomerBytes = 0
    world.deliver = (peer, input) => world.dispatch(peer, input)
    world.sent = (message, to) => {
      const decisions = message.kind === 'snapshot' ? message.decisions : [message]
      const certificates = decisions.filter((each) => each.kind === 'certificate')
      newcomerBytes += to === newcomer.id ? totalBytes(certificates) : 0
    }
    world.moveTo(newcomer, 0)
    world.queue.runs(60_000)

    if (newcomer.machine?.ledger.lastNumber !== log.ledger.lastNumber) {
      throw new Error('the newcomer has not caught up')
    }

    const values = [...newcomer.disk.values()].filter(({ proposal }) => proposal.value !== null)
    return judge(early, late, newcomerBytes, totalBytes(values))
  },
}

/** The same with the whole client and edge, which takes about 35 ms for each decision. */
export const clients: LongRun = {
  size: 10_000,
  async run(size) {
    const { Board } = await import('./board.ts')

    // This makes more proposals in one day than the default allowance pays for.
    const board = await Board.start(undefined, { ALLOWANCE_SCALE: 100 })

    const decide = async (count: number): Promise<Sizes> => {
      await board.decide(count)
      const edge = board.log.storage.bytes
      return { edge, device: board.voters[0]?.tab.device.disk.bytes ?? 0, memory: measureMemory() }
    }

    const warmUp = Math.min(size, WARM_UP_DECISIONS)
    const [early, late] = [await decide(warmUp), await decide(size - warmUp)]
    const { bytes } = await board.admitNewcomer('eve')

    return judge(early, late, bytes, 0)
  },
}
