// The current code meets data that a later release has stored, at the edge and on a Node device.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { deviceDirectory, newUser, secretOf } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { withNextObjectFormat, withNextTables } from './next-release.ts'

let edge: LocalEdge

beforeEach(async () => {
  edge = await LocalEdge.start()
})

afterEach(() => edge?.stop())

function openDevice(name: string, device = 1): Promise<ReadyWaypost> {
  const identity = { name, secret: () => secretOf(name) }
  return openClient(edge.url, { identity, directory: deviceDirectory(device) })
}

const expectOpenMailbox = (waypost: ReadyWaypost) =>
  expect.poll(() => reportOf(waypost).mail?.state).toBe('open')

describe('an edge that is rolled back', () => {
  /** Resolves to a function that undoes the deploy. */
  async function deploy(toRelease: (bundle: string) => string) {
    let original = ''
    await edge.upgrade((bundle) => {
      original = bundle
      return toRelease(bundle)
    })

    return () => edge.upgrade(() => original)
  }

  it.each([
    ['tables', withNextTables],
    ['format', withNextObjectFormat],
  ])('keeps mail in newer %s for the newer release', async (_, toRelease) => {
    const rollBack = await deploy(toRelease)
    const name = newUser('bob')
    const [ada, bob] = [await openDevice(newUser('ada')), await openDevice(name)]
    await expectOpenMailbox(bob)
    await bob.close()
    await ada.channel('mail').send('hello', { to: bob.id })
    await ada.close()

    await rollBack()
    const returned = await openDevice(name)
    const inbox: unknown[] = []
    returned.channel('mail').on('message', (text) => void inbox.push(text))
    await expect.poll(() => reportOf(returned).mail?.error).toMatch('version-mismatch')
    expect(inbox).toEqual([])

    await deploy(toRelease)
    await expect.poll(() => inbox).toEqual(['hello'])
    await returned.close()
  })

  it('refuses only the documents that the newer release has written to', async () => {
    const name = newUser('ada')
    const laptop = await openDevice(name)
    const write = async (title: string) => {
      const document = await openPrivateDocument(laptop, title).ready
      document.doc.getText().insert(0, title)
      await document.sync()
      await document.close()
    }

    await write('older')
    const rollBack = await deploy(withNextObjectFormat)
    await write('newer')
    await laptop.close()

    await rollBack()
    const phone = await openDevice(name, 2)
    const older = openPrivateDocument(phone, 'older')
    const newer = openPrivateDocument(phone, 'newer')
    await expect.poll(() => String(older.doc.getText())).toBe('older')
    await expect.poll(() => newer.error?.message).toMatch('version-mismatch')

    await deploy(withNextObjectFormat)
    await expect.poll(() => String(newer.doc.getText())).toBe('newer')
    await phone.close()
  })
})

it('closes a Node client whose database is upgraded, and leaves the file alone', async () => {
  const name = newUser('ada')
  const waypost = await openDevice(name)
  const closed = new Promise((resolve) => waypost.on('close', resolve))
  await expectOpenMailbox(waypost)

  const path = join(deviceDirectory(1), `${name}.sqlite`)
  const file = new DatabaseSync(path, { timeout: 5_000 })
  const readRows = () => file.prepare('SELECT * FROM rows').all()
  file.exec('PRAGMA user_version = 1000')
  const rows = readRows()

  await expect.poll(() => waypost.error?.code).toBe('version-mismatch')
  await closed
  expect(readRows()).toEqual(rows)
  file.close()

  const content = readFileSync(path)
  expect(await codeOf(openDevice(name))).toBe('version-mismatch')
  expect(readFileSync(path).equals(content)).toBe(true)
})
