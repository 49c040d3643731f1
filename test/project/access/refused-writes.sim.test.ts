// Cloudflare can begin to refuse writes at any moment, even between two rows that belong together.
// These tests refuse them from each such point on, and for hours, in virtual time.

import { beforeEach, describe, expect, it, vi } from 'vitest'
import { createFile } from '../../features/documents/simulated-file.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { openCopy, openRoomCopy } from '../../sim/clients/document-copy.ts'
import { ServerSocket } from '../../sim/clients/platform/workerd.ts'
import { DAY, errorCode, HOUR, MINUTE, startTeam, type Team } from '../../sim/clients/team.ts'

const RECOVERY_MS = 2 * MINUTE
const WRITE_COUNTS = [0, 1, 2, 3, 4, 5, 6, 7]

let team: Team
beforeEach(async () => {
  // The edge logs every refusal.
  for (const level of ['log', 'warn'] as const) {
    vi.spyOn(console, level).mockImplementation(() => {})
  }

  team = await startTeam({ vars: { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 } })
})

function refuseWrites({ after = 0 } = {}): void {
  let writeCount = 0
  team.edge.beforeWrite = () => {
    if (++writeCount > after) {
      throw new Error('Exceeded allowed rows written in Durable Objects free tier.')
    }
  }
}

async function liftLimit(): Promise<void> {
  team.edge.beforeWrite = undefined
  await team.advance(RECOVERY_MS)
}

/** Leaves nothing but the edge's storage, from which a new device then reads Ada's notes. */
async function openFromStorage() {
  team.device('ada').crash()
  team.edge.restart(0)
  return openCopy(await team.device('ada', 'phone').open(), 'notes')
}

async function openNotes() {
  const notes = await openCopy(await team.device('ada').open(), 'notes')
  await notes.append('a')
  await team.advance(MINUTE)
  return notes
}

describe.each(WRITE_COUNTS)('a limit that is reached after %i more writes', (after) => {
  it('loses neither an edit nor the checkpoint that follows it', async () => {
    const notes = await openNotes()
    refuseWrites({ after })
    await notes.append('b', 'device')
    await team.advance(MINUTE)
    await liftLimit()

    expect(notes.document).toMatchObject({ saved: 'edge', error: undefined })
    expect((await openFromStorage()).text).toBe('ab')
  })

  it("leaves no gap in a document's list of members", async () => {
    const notes = await openNotes()
    const invite = () => notes.run(({ members }) => members.invite('write'))
    refuseWrites({ after })
    expect(['none', 'quota']).toContain(await errorCode(invite()))

    // The object has no time to hibernate, which would repair its memory.
    team.edge.beforeWrite = undefined
    const url = await invite()
    await openFromStorage()
    expect((await openCopy(await team.device('bob').open(), url)).text).toBe('a')
  })

  it('does not keep a queued file from being uploaded later', async () => {
    const notes = await openNotes()
    notes.tab.device.goOffline()
    const photo = await notes.run((document) => document.attach(createFile(300_000)))
    refuseWrites({ after })
    notes.tab.device.goOnline()
    await team.advance(MINUTE)
    await liftLimit()
    expect(notes.document).toMatchObject({ saved: 'edge', error: undefined })

    const { tab } = await openFromStorage()
    const file = await tab.run((waypost) => team.sdk.attachments.download(waypost, photo))
    expect(file.size).toBe(300_000)
  })

  it('delivers a message to each device once, unless its call has failed', async () => {
    const ada = await openCorrespondent(team.device('ada'))
    const laptop = await openCorrespondent(team.device('bob'))
    const phone = await openCorrespondent(team.device('bob', 'phone'))
    await ada.send('first', { to: laptop.id })
    await team.advance(MINUTE)

    refuseWrites({ after })
    const code = await errorCode(ada.send('second', { to: laptop.id }))
    await team.advance(MINUTE)
    await liftLimit()

    const expected = { none: ['first', 'second'], quota: ['first'] }[code]
    expect([laptop.messages, phone.messages]).toEqual([expected, expected])
  })
})

describe('within two minutes of the end of a long limit', () => {
  it('a new user has a document and a mailbox', async () => {
    const ada = await openCorrespondent(team.device('ada'))
    refuseWrites()
    const bob = await openCorrespondent(team.device('bob'))
    const notes = await bob.tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes'))
    notes.on('status', () => {})
    await team.advance(HOUR)
    expect(notes.error?.code).toBe('quota')

    await liftLimit()
    expect(notes.state).toBe('online')
    await ada.send('welcome', { to: bob.id })
    await team.until(() => bob.messages.length === 1, MINUTE)
  })

  it('all waiting mail has arrived, and so have its receipts', async () => {
    const ada = await openCorrespondent(team.device('ada'))
    const { id: to, tab } = await openCorrespondent(team.device('bob'))
    await tab.close()

    // These are more than the mailbox delivers without an acknowledgement.
    const numbers = Array.from({ length: 520 }, (_, number) => number)
    for (const number of numbers) {
      await ada.send(number, { to })
    }

    refuseWrites()
    const bob = await openCorrespondent(team.device('bob'))
    await team.advance(HOUR / 2)

    // A page that keeps trying must not use up the plan's requests as well.
    const requestsBefore = team.edge.requests
    await team.advance(HOUR)
    expect(team.edge.requests - requestsBefore).toBeLessThan(200)

    await liftLimit()
    expect(bob.messages).toEqual(numbers)
    expect(ada.receipts.filter(({ state }) => state === 'handled')).toHaveLength(numbers.length)
  })
})

it('saves an edit whose frame the platform has dropped on a socket that stays open', async () => {
  const notes = await openNotes()
  const dropping = vi.spyOn(ServerSocket.prototype, 'received').mockImplementation(() => {})
  await notes.append('b', 'device')
  await team.advance(MINUTE)
  dropping.mockRestore()
  await team.advance(RECOVERY_MS)

  expect((await openFromStorage()).text).toBe('ab')
})

it('erases an unused document whose alarm was refused, if it has been opened since', async () => {
  team = await startTeam({ vars: { TOKEN_SECRET: undefined, DOCUMENT_IDLE_MS: 100 * DAY } })
  const visit = async () => {
    const tab = await team.device('ada').open({ token: undefined, identity: undefined })
    await (await openRoomCopy(tab, 'notes')).append('a')
    await tab.close()
  }

  // The second visit postpones the expiry, so the first alarm has to set another.
  await visit()
  await team.advance(100.9 * DAY)
  await visit()
  refuseWrites()
  await team.advance(0.2 * DAY)
  await liftLimit()
  await visit()

  await team.advance(102 * DAY)
  expect(team.edge.total('bytes', 'DOCUMENT_LOGS')).toBe(0)
})
