// A worker thread that hosts some of the clients for real-edge.ts. If all clients shared
// one event loop, they would process the edge's pongs too late.

import { on } from 'node:events'
import { type MessagePort, parentPort, workerData } from 'node:worker_threads'
import { type Agreement, openAgreement } from '../../../client/features/agreement/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { connect } from '../../support/clients/connect.ts'

/**
 * Each command gets one response. `decide` responds with a proof once all of the thread's clients
 * have the decision.
 */
export type Command =
  | { readonly kind: 'connect'; readonly count: number }
  | { readonly kind: 'open'; readonly members: readonly string[] }
  | { readonly kind: 'decide'; readonly key: string; readonly proposes: boolean }

const LIMITS = { timeoutMs: 300_000 }
const clients: ReadyWaypost[] = []
const agreements: Agreement[] = []

async function runCommand(command: Command): Promise<unknown> {
  if (command.kind === 'connect') {
    while (clients.length < command.count) {
      clients.push(await connect(workerData, { relayOnly: true }))
    }

    return clients.map(({ id }) => id)
  }

  if (command.kind === 'open') {
    for (const client of clients) {
      agreements.push(
        await openAgreement(await client.room('hall').ready, {
          members: command.members,
          ...LIMITS,
        }).ready,
      )
    }

    return agreements[0]?.id
  }

  const { key, proposes } = command
  const decided = agreements.map(
    (agreement) =>
      new Promise((resolve) =>
        agreement.on('decision', (each) => each.key === key && resolve(key)),
      ),
  )

  await Promise.all([...decided, proposes && agreements[0]?.propose(key, true, LIMITS)])
  return agreements[0]?.get(key)?.proof
}

const port = parentPort as MessagePort
for await (const [command] of on(port, 'message')) {
  port.postMessage(await runCommand(command))
}
