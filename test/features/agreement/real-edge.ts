// Runs an agreement among many real clients, with real signatures and an edge in workerd.

import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import type { LongRunOptions, LongRunResult } from '../../support/long-run.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { verdictOn } from './signed-history.ts'
import type { Command } from './voter-thread.ts'

const DECISIONS = 3
const CLIENTS_PER_THREAD = 40

async function request<Answer>(thread: Worker, command: Command): Promise<Answer> {
  thread.postMessage(command)
  return (await once(thread, 'message'))[0]
}

export async function onRealEdge(size: number, { print }: LongRunOptions): Promise<LongRunResult> {
  const edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'hall' } })
  const threads: Worker[] = []

  try {
    const members: string[] = []
    while (members.length < size) {
      const thread = new Worker(new URL('voter-thread.ts', import.meta.url), {
        workerData: edge.url,
      })
      const count = Math.min(CLIENTS_PER_THREAD, size - members.length)
      threads.push(thread)
      members.push(...(await request<string[]>(thread, { kind: 'connect', count })))
    }

    let id = ''
    for (const [at, thread] of threads.entries()) {
      id = await request(thread, { kind: 'open', members })
      print(`${Math.min(size, (at + 1) * CLIENTS_PER_THREAD)} members have opened it`)
    }

    const faults: string[] = []
    const times: number[] = []

    for (let number = 1; number <= DECISIONS; number++) {
      const startedMs = performance.now()
      const proofs = await Promise.all(
        threads.map((thread, at) =>
          request<Uint8Array>(thread, { kind: 'decide', key: `${number}`, proposes: at === 0 }),
        ),
      )

      times.push(Math.round(performance.now() - startedMs))
      print(`decision ${number}: ${times.at(-1)} ms`)

      for (const proof of proofs) {
        if ((await verdictOn(proof, id)) !== 'valid') {
          faults.push(`a proof of decision ${number} is not valid`)
        }
      }
    }

    return { faults, counts: { 'ms until all have it': times.join(', ') } }
  } finally {
    await Promise.all(threads.map((thread) => thread.terminate()))
    await edge.stop()
  }
}
