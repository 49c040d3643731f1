// The tour's step about onion routes. They need over a minute to get ready, so their peers start
// with the tour, in onion-process.ts. They have a network of their own on the same edge, which
// keeps them out of the other steps' graph and counts.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import type { TourPeer } from '../../dashboard/tour/state.ts'
import { CELL_BYTES } from '../../protocol/experimental/private/frames.ts'
import type { Step } from './tour.ts'

export const ONION_NETWORK = 'onion'
/** The hops are listed, the users are counted, and the message arrives. */
const STAGES = 3

/** A peer that the message has reached, and what it could learn from it. */
export interface Station {
  readonly name: string
  /** The other peers that it can connect with the message. */
  readonly knows: readonly string[]
  readonly canRead: boolean
  readonly cellBytes: number
}

export interface OnionReport {
  passedStages: number
  readonly peers: TourPeer[]
  sends: number
  stations?: readonly Station[]
}

export type OnionProcess = ReturnType<typeof startOnionProcess>

export function startOnionProcess(edge: string) {
  const child = fork(new URL('onion-process.ts', import.meta.url), [edge, ONION_NETWORK], {
    execArgv: ['--disable-warning=ExperimentalWarning'],
  })
  const exited = once(child, 'exit')

  let report: OnionReport = { passedStages: 0, peers: [], sends: 0 }
  child.on('message', (newest: OnionReport) => {
    report = newest
  })

  return {
    readReport(): OnionReport {
      if (!child.connected) {
        throw new Error('the process of the onion peers has ended')
      }

      return report
    },
    async close(): Promise<void> {
      child.kill()
      await exited
    },
  }
}

export const onion: Step = {
  title: 'A message takes an onion route',
  story:
    'Meanwhile, in a second network, Ada writes to Bob through three hops, hidden in the cover ' +
    'traffic of other users. The edge cannot follow it. The demo can, because it holds the ' +
    'keys of every hop, and it tests what each hop can decrypt.',
  network: ONION_NETWORK,
  async run(network, narrator) {
    const { readReport } = network.onionProcess as OnionProcess
    await narrator.until("Ada's message has reached Bob", STAGES, () => readReport().passedStages)

    const { peers, sends, stations = [] } = readReport()
    network.names.push(...peers)

    if (sends > 1) {
      narrator.check(true, `she sent it ${sends} times until then`)
    }

    const route = ['Ada', ...stations.map(({ name }) => name)]
    const hops = stations.slice(0, -1)
    narrator.check(hops.length === 3 && route.at(-1) === 'Bob', `it went ${route.join(' → ')}`)
    narrator.showRoute(route)

    for (const [index, { name, knows, canRead }] of hops.entries()) {
      const neighbours = [route[index], route[index + 2]]
      narrator.check(
        !canRead && knows.toSorted().join() === neighbours.toSorted().join(),
        `${name} learned only of ${neighbours.join(' and ')}, and could not read it`,
      )
    }

    narrator.check(
      stations.every(({ cellBytes }) => cellBytes === CELL_BYTES),
      `on every link it had ${CELL_BYTES} bytes, the size of cover traffic`,
    )
  },
}
