// Tests that `waypost/node` stores identities in a folder that the application chooses.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connectInNode } from '../../support/clients/node-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('a persistent identity has the same id in the same directory, and a different id in another directory', async () => {
  const edge = await LocalEdge.start()
  const folders = [1, 2].map(() => mkdtempSync(join(tmpdir(), 'waypost-node-')))
  const [first = '', second = ''] = folders
  const idIn = async (directory: string) => {
    await using waypost = await connectInNode(edge.url, { identity: 'robot', directory })
    return waypost.id
  }

  try {
    const id = await idIn(first)
    expect(await idIn(first)).toBe(id)
    expect(await idIn(second)).not.toBe(id)
  } finally {
    await edge.stop()
    for (const folder of folders) {
      rmSync(folder, { recursive: true })
    }
  }
})
