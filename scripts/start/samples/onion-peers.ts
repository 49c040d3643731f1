// Starts the peers that the onion sample needs, and keeps their latest report for its page. Hops
// drop the cells that miss their tick, so they run in a process of their own, onion-process.ts.

import { fork } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import type { Station } from '../../demo/onion-wiretap.ts'
import { SAMPLE_TICK_MS } from './onion-tick.ts'

/** A message that has reached Bob. */
export interface Delivery {
  /** The sender's id. */
  readonly from: string
  readonly text: string
  /** The three hops and Bob. It is empty if the message came another way, such as by mailbox. */
  readonly stations: readonly Station[]
}

export interface OnionReport {
  /** The URL of the peers' edge, once it runs. */
  readonly edge?: string
  readonly network: string
  readonly tickMs: number
  /** The names of the hops that are running, such as `entry-1`. */
  readonly hops: readonly string[]
  /** What the edge's list has so far. It gets the hops first, and then their users. */
  readonly listed?: 'hops' | 'users'
  readonly bob?: { readonly id: string; readonly address: string }
  readonly deliveries: readonly Delivery[]
  /** Why the process has ended. */
  readonly failure?: string
}

export class OnionPeers {
  report: OnionReport

  /** The peers load their code while the edge is starting, and end together with this process. */
  constructor(edge: Promise<string>) {
    // The edge would still list the hops of an earlier process, so each gets a new network.
    const network = `onion-${randomUUID().slice(0, 8)}`
    this.report = { network, tickMs: SAMPLE_TICK_MS, hops: [], deliveries: [] }

    const child = fork(join(import.meta.dirname, 'onion-process.ts'), [network])
    const update = (changes: Partial<OnionReport>) => {
      this.report = { ...this.report, ...changes }
    }

    child.on('message', update)
    child.on('error', ({ message }) => update({ failure: message }))
    child.on('close', (code, signal) => {
      update({ failure: this.report.failure ?? `Their process ended with ${signal ?? code}.` })
    })

    edge.then(
      (url) => child.send(url),
      (error: Error) => {
        update({ failure: `Their edge cannot start: ${error.message}` })
        child.kill()
      },
    )
  }
}
