// Deletes each edge feature, together with the features that depend on it, from a copy of the repository. The copy must still compile. An
// edge without any feature must still carry messages between the members of a room.

// @module-tag slow

import { spawnSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, it } from 'vitest'
import { LocalEdge } from '../support/local-edge.ts'
import { NodeMember } from '../support/node-member.ts'
import { copyWithout, featuresOf } from './copy-without.ts'

const LAYERS = ['workers', 'durable-objects']
const FEATURES = featuresOf(LAYERS)

const copies: string[] = []
afterAll(() => {
  for (const copy of copies) rmSync(copy, { recursive: true, force: true })
})

function compiledWithout(...features: readonly string[]): string {
  const copy = copyWithout(features, LAYERS)
  copies.push(copy)
  const tsc = join('node_modules', 'typescript', 'bin', 'tsc')
  const args = [tsc, '-p', 'workers', '--pretty', 'false', '--singleThreaded']
  expect(spawnSync(process.execPath, args, { cwd: copy, encoding: 'utf8' }).stdout).toBe('')
  return copy
}

it.each(FEATURES)('the edge compiles without %s', (feature) => {
  compiledWithout(feature)
})

it('relays messages between room members with all edge features removed', async () => {
  const copy = compiledWithout(...FEATURES)
  const edge = await LocalEdge.start({ repository: copy })
  try {
    const health = await (await fetch(`${edge.url}/health`)).json()
    expect(health).toMatchObject({ status: 'ok' })
    const alice = await NodeMember.join(edge.url, 'room')
    await alice.next('welcome')
    const bob = await NodeMember.join(edge.url, 'room')
    const { member } = await alice.next('joined')
    alice.send({ kind: 'relay', address: member.address, payload: new Uint8Array([1, 2, 3]) })
    expect((await bob.next('relay')).payload).toEqual(new Uint8Array([1, 2, 3]))
    for (const { socket } of [alice, bob]) socket.close()
  } finally {
    await edge.stop()
  }
})
