// Checks that when an SDK call needs something that is disabled by default, the error names the
// setting that enables it.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openDocument, openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

let edge: TestEdge
beforeAll(async () => {
  edge = await startCloudEdge()
})
afterAll(() => edge.close())

const naming = (line: string) => ({ code: 'not-allowed', hint: expect.stringContaining(line) })

it('refuses an unlisted network, and shows the setting that would allow it', async () => {
  const refusal = naming('NETWORKS = "staging"')
  const directory = mkdtempSync(join(tmpdir(), 'waypost-disabled-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await using waypost = await connectByRelay(edge.url, {
    network: 'staging',
    identity: 'ada',
    directory,
  })
  await expect.soft(waypost.room('lobby').ready).rejects.toMatchObject(refusal)
  await expect
    .soft((await openDht(waypost).ready).put(new Uint8Array(1)))
    .rejects.toMatchObject(refusal)
  await using other = await connectByRelay(edge.url)
  await expect
    .soft(waypost.channel('mail').send('hello', { to: other.id }))
    .rejects.toMatchObject(refusal)
  await expect.soft(openTopic(waypost, 'news').ready).rejects.toMatchObject(refusal)

  const room = waypost.room('notes', { password: 'a long password' })
  await expect.soft(openDocument(room).ready).rejects.toMatchObject(refusal)
  await expect.soft(openPrivateDocument(waypost, 'notes').ready).rejects.toMatchObject(refusal)
})

it('refuses agreements and private routes, and shows the setting that would enable them', async () => {
  await using waypost = await connectByRelay(edge.url)
  const room = await waypost.room('lobby').ready
  await expect
    .soft(openAgreement(room).ready)
    .rejects.toMatchObject(naming('FEATURES = "agreement"'))
  await expect
    .soft(openPrivateRoutes(waypost, { hop: false }).ready)
    .rejects.toMatchObject(naming('FEATURES = "private"'))
})
