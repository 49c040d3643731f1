// Steals everything that a sender has on its disk after its mail has expired unanswered, while
// the client is still running.

import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { StatementSync } from 'node:sqlite'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { getFeatureHost } from '../../../client/host/index.ts'
import { MailState } from '../../../client/mail/keys/state.ts'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import { PLAINTEXT } from '../../../client/mail/storage.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { shiftClock } from '../../support/time/frozen-clock.ts'
import { Thief } from '../crypto/thief.ts'
import { hasMailbox, openMailPeer } from '../support/clients.ts'

let edge: LocalEdge
const directory = mkdtempSync(join(tmpdir(), 'waypost-stolen-'))

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(async () => {
  vi.restoreAllMocks()
  await edge?.stop()
  rmSync(directory, { recursive: true, force: true })
})

const open = (identity: string) => openMailPeer(edge.url, { identity, directory })

/**
 * Returns the rows that SQLite was told to replace or delete, and of which a piece is still in the
 * sender's files.
 */
function remnants(statements: readonly (readonly unknown[])[]): Uint8Array[] {
  const live = new Map(statements.map(([rowKey, bytes]) => [rowKey, bytes]))
  const files = readdirSync(directory).filter((file) => /^alice\.sqlite(-wal)?$/.test(file))
  const disk = Buffer.concat(files.map((file) => readFileSync(join(directory, file))))

  return statements.flatMap(([rowKey, bytes]) => {
    if (!(bytes instanceof Uint8Array) || live.get(rowKey) === bytes) {
      return []
    }

    for (let at = 0; at + 32 <= bytes.length; at += 512) {
      if (disk.includes(Buffer.from(bytes.subarray(at, at + 32)))) {
        return [bytes]
      }
    }

    return []
  })
}

it("a thief of the sender's files reads none of its expired, unanswered mail, from any tab", async () => {
  const offline = await open('bob')
  await hasMailbox(offline)
  await offline.waypost.close()

  let watched: { readonly thief: Thief; readonly state: MailState } | undefined
  const openState = MailState.open
  vi.spyOn(MailState, 'open').mockImplementationOnce(async (suite, ...rest) => {
    const thief = new Thief(suite)
    watched = { thief, state: await openState(thief.suite, ...rest) }
    return watched.state
  })

  const leader = await open('alice')
  await hasMailbox(leader)
  const follower = await open('alice')
  const puts = vi.spyOn(MailboxApi.prototype, 'put')
  const statements = vi.spyOn(StatementSync.prototype, 'run')
  const texts = ['the first secret', 'the second secret', 'a long secret'.repeat(2_000)]
  for (const [i, text] of texts.entries()) {
    await (i === 1 ? follower : leader).mail.send(text, { to: offline.id, ttlMs: 600_000 })
  }

  const { thief, state } = watched!
  expect(await state.storage.list(PLAINTEXT)).toHaveLength(texts.length)

  // The edge's clock cannot correct a jump of three days, so the mail expires at the sender.
  const { clock } = getFeatureHost(leader.waypost, 'mail').edge
  const jump = shiftClock(3 * DAY_MS)
  await clock.synchronize()
  jump.release()
  await clock.synchronize()

  await expect.poll(() => state.storage.list(PLAINTEXT)).toEqual([])
  const stolen = (await state.storage.list('')).map(([, bytes]) => bytes)
  expect(Buffer.concat(stolen).includes('secret')).toBe(false)

  // The key to the rows is in the same file, so a deleted row would give away an old chain key or
  // the outbox's plaintext.
  expect(statements.mock.calls.length).toBeGreaterThan(texts.length)
  await expect.poll(() => remnants(statements.mock.calls).length).toBe(0)

  // The thief does get the rest of the turn, which shows that its attack works.
  await leader.mail.send('after the theft', { to: offline.id })
  const envelopes = new Set(
    puts.mock.calls.flatMap(([, batch]) => batch.map(({ envelope }) => envelope)),
  )
  expect(thief.reads(stolen, [...envelopes])).toEqual([false, false, false, true])
  await expect.poll((await open('bob')).messages).toEqual([...texts, 'after the theft'])
})
