// Kills the edge while unmodified y-websocket clients type. No edit that a client received may be
// lost.

import { setTimeout as sleep } from 'node:timers/promises'
import { WebsocketProvider } from 'y-websocket'
import { Doc } from 'yjs'
import type { LongRun, LongRuns } from '../../../support/long-run.ts'
import { seeded } from '../../../support/seeded-random.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

/**
 * Each round has new clients with empty documents, so earlier edits can only come from the edge.
 */
async function openClient(port: number) {
  const doc = new Doc()
  const provider = new WebsocketProvider(
    `ws://127.0.0.1:${port}/compat/y-websocket`,
    'kills',
    doc,
    {
      disableBc: true,
    },
  )

  await new Promise((resolve) => provider.once('sync', resolve))
  const close = () => {
    provider.destroy()
    doc.destroy()
  }

  return { list: doc.getArray<number>(), close }
}

const kills: LongRun = {
  size: 200,
  async run(size, { seed }) {
    const random = seeded(seed)
    await using stack = new AsyncDisposableStack()
    const edge = stack.adopt(await LocalEdge.start(), (each) => each.stop())
    const faults: string[] = []
    let received: number[] = []
    let edits = 0

    for (let kill = 0; ; kill++) {
      const [writer, reader] = await Promise.all([openClient(edge.port), openClient(edge.port)])
      const stored = new Set(reader.list.toArray())
      const lost = received.filter((edit) => !stored.has(edit))
      if (lost.length > 0) {
        faults.push(`kill ${kill} lost ${lost.length} edits that a client had received`)
      }

      if (kill < size) {
        const typing = setInterval(() => writer.list.push([edits++]), 1)
        await sleep(random() * 100)
        await edge.kill()
        clearInterval(typing)
      }

      received = reader.list.toArray()

      for (const client of [writer, reader]) {
        client.close()
      }

      if (kill === size) {
        return { faults, counts: { kills: size, edits, 'edits received': received.length } }
      }

      await edge.up()
    }
  },
}

export const runs: LongRuns = { kills }
