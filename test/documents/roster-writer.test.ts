// Tests when a client carries out the application's changes to a document's members.

import { expect, it, vi } from 'vitest'
import type { LogConnection } from '../../client/documents/log-connection.ts'
import { RosterWriter } from '../../client/documents/roster-writer.ts'
import type { LogSyncOptions } from '../../client/documents/sync-types.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { Members } from './members.ts'

it("lets a promoted reader invite only once it has an admin's keys to pass on", async () => {
  const members = new Members('promotion')
  const ada = await members.create()
  const bob = await members.admit(ada, 'read')
  const guest = await members.open()

  // An entry is valid without its envelopes, so a peer can deliver it before Bob has his new keys.
  const promotion = (await ada.changes.addMember(bob.slot as RosterSlot, 'admin', 0)) as LogEntry
  await members.publish({ ...promotion, envelopes: [] })
  bob.storedRoster.confirm(bob.roster.version)

  const options = { membership: bob, storedCopy: { position: { seq: 0 } }, dateMs: () => 0 }
  const writer = new RosterWriter(options as unknown as LogSyncOptions)
  const build = () => bob.changes.invite(guest.self, 'write', 0)
  writer.addTask({ build, resolve() {}, reject() {} })

  const append = vi.fn(async () => 'ok')
  const connection = { append } as unknown as LogConnection
  await writer.appendNextChange(connection)
  expect(append).not.toHaveBeenCalled()

  await members.publish(promotion)
  await writer.appendNextChange(connection)
  expect(append).toHaveBeenCalledOnce()
})
