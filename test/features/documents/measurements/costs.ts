// Measures what documents cost at the edge, with real clients in the production-like mode. The
// meters cover everything that the clients cause, including logins, mailboxes and monitoring.
//
//   node test/features/documents/measurements/costs.ts idle 500
//   node test/features/documents/measurements/costs.ts typists 30

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  listDocuments,
  openPrivateDocument,
  type PrivateDocument,
} from '../../../../client/features/documents/index.ts'
import { createToken } from '../../../../client/features/server/index.ts'
import { connectByRelay } from '../../../support/clients/relay-client.ts'
import { startCloudEdge } from '../../../support/servers/cloud-edge.ts'
import { installClock, jump } from '../../../support/time/jumping-clock.ts'

const TOKEN_SECRET = 'a secret for measuring costs that no deployment has'
const TYPING_SECONDS = 60

const directory = mkdtempSync(join(tmpdir(), 'waypost-costs-'))
const edge = await startCloudEdge({
  vars: { TOKEN_SECRET, ALLOWANCE_SCALE: 20 },
  cloud: { isolates: 1, requestsPerIsolate: 1e9, latencyMs: 0, plan: 'paid' },
})
installClock()

function logIn(userId: string) {
  const token = () => createToken(TOKEN_SECRET, { userId, issuedAt: new Date(Date.now()) })
  return connectByRelay(edge.url, { token, identity: userId, directory })
}

/** Waits until the clients and the edge have finished the work that is due. */
async function settle(): Promise<void> {
  for (let attempt = 0; attempt < 200; attempt++) {
    await edge.advance(0, { assumePings: false })
    const before = performance.eventLoopUtilization()
    await sleep(8)

    if (performance.eventLoopUtilization(before).utilization < 0.25) {
      return
    }
  }
}

async function pass(seconds: number, stepMs = 1_000, act = () => {}): Promise<void> {
  const endMs = Date.now() + seconds * 1_000
  while (Date.now() < endMs) {
    const stepEndMs = Date.now() + stepMs
    act()
    await settle()

    const remainingMs = Math.max(0, stepEndMs - Date.now())
    await edge.advance(remainingMs, { assumePings: false })
    jump(remainingMs)
  }
}

async function measure<Result>(title: string, work: () => Promise<Result>): Promise<Result> {
  await edge.resetMeters()
  const result = await work()

  const { objectRequests, rowsWritten, by } = await edge.meters()
  console.log(title, { objectRequests, rowsWritten }, by.calls)
  return result
}

async function idle(count: number): Promise<void> {
  const author = await logIn('ada')
  for (let index = 0; index < count; index++) {
    const note = await openPrivateDocument(author, `note ${index}`).ready
    note.doc.getText().insert(0, 'A short note.')
    await note.sync()
    await note.close()

    // This keeps the client below its request rate limit.
    await pass(1)
  }

  await author.close()
  await pass(7_200, 600_000)

  const tab = await measure('The first minute of a page', async () => {
    const waypost = await logIn('ada')
    assert.equal((await listDocuments(waypost)).length, count)
    await pass(60)

    return waypost
  })

  await measure('An idle hour', () => pass(3_600, 4_000))
  await tab.close()
}

async function typists(count: number): Promise<void> {
  const copies: PrivateDocument[] = []
  for (let index = 0; index < count; index++) {
    const waypost = await logIn(`typist-${index}`)
    const url = await copies[0]?.members.invite('write')
    copies.push(await openPrivateDocument(waypost, url ?? 'notes').ready)
  }

  await pass(20)

  let keystrokes = 0
  const type = () => {
    for (const { doc } of copies) {
      doc.getText().insert(0, 'x')
      keystrokes += 1
    }
  }

  await measure(`${TYPING_SECONDS} s of typing`, () => pass(TYPING_SECONDS, 1_000, type))

  await pass(20)

  for (const { doc, saved } of copies) {
    assert.deepEqual({ length: doc.getText().length, saved }, { length: keystrokes, saved: 'edge' })
  }

  console.log(`All ${keystrokes} keystrokes are saved.`)
}

try {
  const [scenario, count] = process.argv.slice(2)
  await (scenario === 'typists' ? typists(Number(count ?? 30)) : idle(Number(count ?? 500)))
} finally {
  await edge.close()
  rmSync(directory, { recursive: true, force: true })
}
process.exit()
