// A client process that may be killed at any moment. It mails numbers to its peers, and prints a
// line before and after each step.
//
//   node test/mail/support/person.ts <url> <directory> <name> <{ peer id: first number }>

import { writeSync } from 'node:fs'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { reportOf } from '../../support/clients/report.ts'

export type PersonEvent =
  | { readonly kind: 'open'; readonly id: string }
  | {
      readonly kind: 'sending' | 'failed'
      readonly peer: string
      readonly n: number
      readonly code?: string
    }
  | {
      readonly kind: 'sent'
      readonly peer: string
      readonly n: number
      readonly id: string
      readonly via: string
    }
  | {
      readonly kind: 'heard' | 'handled'
      readonly peer: string
      readonly n: number
      readonly id: string
      readonly atMs: number
    }
  | { readonly kind: 'receipt'; readonly peer: string; readonly id: string }
  | { readonly kind: 'status'; readonly outbox: number; readonly inbox: number }

const PAUSE_MS = 30
const HANDLING_MS = 25
const STATUS_MS = 100

const [url = '', directory = '', name = '', peers = '{}'] = process.argv.slice(2)
const print = (what: PersonEvent) => writeSync(1, `${JSON.stringify(what)}\n`)
const pause = (maxMs: number) =>
  new Promise<void>((resolve) => setTimeout(resolve, Math.random() * maxMs))

/** Most messages are short. Some fill an envelope, and some need several. */
function padding(): string {
  const which = Math.random()
  const characters = which < 0.9 ? 100 : which < 0.97 ? 40_000 : 400_000
  return 'x'.repeat(characters)
}

let isRunning = true
process.stdin.once('data', () => {
  isRunning = false
})

async function connectWithRetry() {
  for (;;) {
    try {
      return await connectByRelay(url, { identity: name, directory })
    } catch {
      await pause(200) // The edge may be down.
    }
  }
}

const waypost = await connectWithRetry()

const mail = waypost.channel<{ readonly n: number; readonly padding: string }>('mail')

mail.on('message', async ({ n }, { from, id }) => {
  const message = { peer: from.id, n, id }
  print({ kind: 'heard', ...message, atMs: Date.now() })
  await pause(HANDLING_MS)
  print({ kind: 'handled', ...message, atMs: Date.now() })
})
mail.on('receipt', ({ to: peer = '', id, state }) => {
  if (state === 'handled') {
    print({ kind: 'receipt', peer, id })
  }

  if (state === 'failed') {
    print({ kind: 'failed', peer, n: -1 })
  }
})

async function count(peer: string, from: number): Promise<void> {
  for (let n = from; isRunning; n++) {
    print({ kind: 'sending', peer, n })

    try {
      const { id, via } = await mail.send({ n, padding: padding() }, { to: peer })
      print({ kind: 'sent', peer, n, id, via })
    } catch (error) {
      print({ kind: 'failed', peer, n, code: String(error) })
    }

    await pause(PAUSE_MS)
  }
}

for (const [peer, from] of Object.entries(JSON.parse(peers) as Record<string, number>)) {
  void count(peer, from)
}

let opened = false
setInterval(() => {
  const status = reportOf(waypost).mail
  if (status === undefined) {
    return
  }

  if (!opened && status.state === 'open') {
    print({ kind: 'open', id: waypost.id })
  }

  opened ||= status.state === 'open'
  print({ kind: 'status', outbox: status.outbox, inbox: status.inbox })
}, STATUS_MS)
