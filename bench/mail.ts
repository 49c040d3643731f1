// Measures the edge's CPU time for storing mail that a real client sends to a contact who is
// offline. The baseline is a bare Durable Object that gets one request for each message, with a
// body of the same size, and inserts one row.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  BARE,
  type Benchmark,
  inTurns,
  progress,
  type Row,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { deployedWorker } from './deployed-edge.ts'
import { cpuCost } from './process-cost.ts'
import { bareWorker, startWorkerd } from './server.ts'
import { Visitor } from './visitors.ts'

const TEXT = 'See you tomorrow at ten.'
const SINGLE_MESSAGES = 30
/**
 * Both servers get single messages at the same pace, because a request costs more when the server
 * has been idle before it.
 */
const SINGLE_INTERVAL_MS = 40
const BURST_MESSAGES = 100
const SEND_MS_MAX = 120_000

type Send = () => Promise<void>

const LOADS = [
  {
    name: 'mail/one',
    title: 'Storing one message',
    messages: SINGLE_MESSAGES,
    async apply(send: Send) {
      for (let sent = 0; sent < SINGLE_MESSAGES; sent++) {
        await Promise.all([send(), sleep(SINGLE_INTERVAL_MS)])
      }
    },
  },
  {
    name: 'mail/burst',
    title: `Storing one message of a burst of ${BURST_MESSAGES}`,
    messages: BURST_MESSAGES,
    apply: (send: Send) => Promise.all(Array.from({ length: BURST_MESSAGES }, send)),
  },
]

/**
 * Connects two people, who exchange a message in each direction and so become contacts. Then the
 * recipient goes offline.
 */
async function waypostSender(
  stack: AsyncDisposableStack,
  port: number,
  sender: Visitor,
): Promise<Send> {
  const directory = stack.adopt(mkdtempSync(join(tmpdir(), 'waypost-bench-')), (path) =>
    rmSync(path, { recursive: true }),
  )
  const recipient = new Visitor()
  const ada = stack.use(await sender.connect(port, { identity: 'ada', directory }))
  await using bob = await recipient.connect(port, { identity: 'bob', directory })
  for (const [visitor, from, to] of [
    [sender, ada, bob],
    [recipient, bob, ada],
  ] as const) {
    const received = new Promise((resolve) => to.channel('mail').on('message', resolve))
    const sent = visitor.does(() =>
      from.channel('mail').send(TEXT, { to: to.id, timeoutMs: SEND_MS_MAX }),
    )
    await within(SEND_MS_MAX, 'the first mail', Promise.all([sent, received]))
  }

  return async () => {
    const { via } = await sender.does(() =>
      ada.channel('mail').send(TEXT, { to: bob.id, timeoutMs: SEND_MS_MAX }),
    )
    if (via !== 'mailbox') {
      throw new Error(`a message went via ${via} instead of the mailbox`)
    }
  }
}

function bareSender(port: number, bytes: number): Send {
  const [visitor, body] = [new Visitor(), crypto.getRandomValues(new Uint8Array(bytes))]
  return async () => {
    const url = `http://127.0.0.1:${port}/v1/mailboxes/bob`
    const { status } = await visitor.does(() => fetch(url, { method: 'POST', body }))
    if (status !== 201) {
      throw new Error(`the bare mailbox answered with status ${status}`)
    }
  }
}

export const mail: Benchmark = {
  name: 'mail',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const edge = stack.use(await startWorkerd(await deployedWorker()))
    const bare = stack.use(await startWorkerd(await bareWorker()))
    progress.show('warming up')

    const sender = new Visitor()
    const send = await waypostSender(stack, edge.port, sender)

    for (const { apply } of LOADS.toReversed()) {
      await apply(send)
    }

    const bytes = sender.requests.findLast(({ path }) => path.includes('/messages'))?.contentLength
    if (!bytes) {
      throw new Error('the client sent no request with a message')
    }

    const contestants = {
      [WAYPOST]: { ...edge, send },
      [BARE]: { ...bare, send: bareSender(bare.port, bytes) },
    }

    for (const { apply } of LOADS) {
      await apply(contestants[BARE].send)
    }

    const rows: Row[] = []
    for (const { name, title, messages, apply } of LOADS) {
      const samples = await inTurns([WAYPOST, BARE], rounds, async (contestant) => {
        const { pid, send } = contestants[contestant]
        return (await cpuCost(pid, () => apply(send))) / messages
      })
      rows.push({
        name,
        title,
        unit: 'CPU ms',
        samples,
        goals: [],
      })
    }

    return rows
  },
}
