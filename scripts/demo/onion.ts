// Runs the peers of the tour's last step. Onion routes need some time to get ready, so they start
// with the tour, in onion-process.ts. They have a network of their own on the same edge, which
// keeps them out of the other steps' graph and counts.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import type { TourPeer } from '../../dashboard/tour/state.ts'
import type { Station } from './onion-wiretap.ts'

export const ONION_NETWORK = 'onion'
/** The hops are listed, the users are counted, and the message arrives. */
export const ONION_STAGES = 3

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
