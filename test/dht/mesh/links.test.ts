// Tests how a mesh node reacts as links open and close: which neighbours stay in a full bucket,
// which are pinged, and which new links the node requests from its host.

import { beforeEach, describe, expect, it } from 'vitest'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import { encodeMesh, tryDecodeMesh } from '../../../protocol/dht/mesh/messages.ts'
import {
  MESH_BUCKET_MAX,
  MESH_PING_TIMEOUT_MS,
  MESH_REFRESH_MS,
} from '../../../protocol/dht/mesh/routing-table.ts'
import type { MeshEffect, MeshInput } from '../../../protocol/dht/mesh/types.ts'
import { Random } from '../../sim/random.ts'
import { nodeIdFromBits } from './small-mesh.ts'

let node: MeshNode
let random: Random
beforeEach(() => {
  random = new Random('links')
  node = new MeshNode({ self: nodeIdFromBits(''), random: () => random.unit() })
})

const dispatch = (input: MeshInput, nowMs: number) => node.receive(input, nowMs)
function links(neighbour: number, bucket: number, nowMs: number): readonly MeshEffect[] {
  const place = random.bytes(32)
  place.set(nodeIdFromBits(`${'0'.repeat(bucket)}1`).subarray(0, 4))
  return dispatch({ kind: 'linked', neighbour, node: place, roundTripMs: 50 }, nowMs)
}
function pingIn(effects: readonly MeshEffect[]): {
  readonly neighbour: number
  readonly token: number
} {
  for (const effect of effects) {
    const message = effect.kind === 'send' ? tryDecodeMesh(effect.bytes) : undefined
    if (effect.kind === 'send' && message?.kind === 'ping') {
      return { neighbour: effect.neighbour, token: message.token }
    }
  }

  throw new Error('the node did not ping any neighbour')
}

describe('a full bucket', () => {
  const NEWCOMER = 100
  beforeEach(() => {
    for (let i = 0; i < MESH_BUCKET_MAX; i++) {
      links(i, 0, i === 4 ? 0 : 10)
    }
  })

  it('keeps its least recently seen neighbour if that neighbour answers a ping, and releases the new node', () => {
    const { neighbour, token } = pingIn(links(NEWCOMER, 0, 1_000))
    expect(neighbour).toBe(4)
    const bytes = encodeMesh({ kind: 'pong', token })
    expect(dispatch({ kind: 'message', neighbour: 5, bytes }, 1_010)).toEqual([
      // Neighbour 5 answered a ping that was sent to neighbour 4.
      { kind: 'drop', reason: 'stale', neighbour: 5 },
    ])
    expect(dispatch({ kind: 'message', neighbour, bytes }, 1_020)).toEqual([
      { kind: 'releaseLink', neighbour: NEWCOMER },
    ])
    expect(node.neighbours).toBe(MESH_BUCKET_MAX)
  })

  it('replaces its least recently seen neighbour if that neighbour does not answer a ping', () => {
    pingIn(links(NEWCOMER, 0, 1_000))
    expect(dispatch({ kind: 'wake' }, 999 + MESH_PING_TIMEOUT_MS)).toEqual([])
    expect(dispatch({ kind: 'wake' }, 1_000 + MESH_PING_TIMEOUT_MS)).toEqual([
      { kind: 'releaseLink', neighbour: 4 },
    ])
    expect(node.neighbours).toBe(MESH_BUCKET_MAX)
    const ping = encodeMesh({ kind: 'ping', token: 1 })
    const [answer] = dispatch({ kind: 'message', neighbour: NEWCOMER, bytes: ping }, 5_000)
    expect(answer).toMatchObject({ kind: 'send', neighbour: NEWCOMER })
    expect(dispatch({ kind: 'message', neighbour: 4, bytes: ping }, 5_000)).toMatchObject([
      { reason: 'unknown-peer' },
    ])
  })

  it('accepts the new node immediately if the pinged neighbour leaves in the meantime', () => {
    links(NEWCOMER, 0, 1_000)
    dispatch({ kind: 'unlinked', neighbour: 4 }, 1_500)
    expect(node.neighbours).toBe(MESH_BUCKET_MAX)
    expect(dispatch({ kind: 'wake' }, 10_000).filter(({ kind }) => kind === 'releaseLink')).toEqual(
      [],
    )
  })

  it('refuses a second new node while a ping is pending, and evicts no neighbour if the first new node leaves', () => {
    links(NEWCOMER, 0, 1_000)
    expect(links(NEWCOMER + 1, 0, 1_001)).toEqual([
      { kind: 'releaseLink', neighbour: NEWCOMER + 1 },
    ])
    dispatch({ kind: 'unlinked', neighbour: NEWCOMER }, 1_500)
    expect(dispatch({ kind: 'wake' }, 1_000 + MESH_PING_TIMEOUT_MS)).toEqual([])
    expect(node.neighbours).toBe(MESH_BUCKET_MAX)
  })
})

describe('missing links', () => {
  const wanted = (effects: readonly MeshEffect[]) =>
    effects.filter(({ kind }) => kind === 'needsNeighbours')

  it('are reported to the host immediately, and then at most every 30 seconds', () => {
    links(1, 6, 1_000_000)
    expect(node.wakeAtMs).toBe(1_000_000)
    expect(wanted(dispatch({ kind: 'wake' }, 1_000_000))).toEqual([
      { kind: 'needsNeighbours', buckets: [] },
    ])

    for (const [i, bucket] of [7, 7, 8, 0, 2].entries()) {
      links(10 + i, bucket, 1_000_500)
    }

    expect(node.wakeAtMs).toBe(1_000_000 + MESH_REFRESH_MS)
    expect(wanted(dispatch({ kind: 'wake' }, 1_000_000 + MESH_REFRESH_MS))).toEqual([
      { kind: 'needsNeighbours', buckets: [1, 3, 4, 5] },
    ])
  })

  it('are not reported while every bucket has a node', () => {
    for (const [i, bucket] of [0, 1, 2, 3, 3, 3, 3].entries()) {
      links(i, bucket, 0)
    }

    expect(dispatch({ kind: 'wake' }, 100_000)).toEqual([])
    expect(node.wakeAtMs).toBeUndefined()
    dispatch({ kind: 'unlinked', neighbour: 1 }, 200_000)
    expect(node.wakeAtMs).toBe(200_000)
    expect(wanted(dispatch({ kind: 'wake' }, 200_000))).toMatchObject([{ buckets: [1] }])
  })
})
