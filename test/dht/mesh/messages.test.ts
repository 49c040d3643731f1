// Tests the mesh's wire format by executing the examples in its README. Every message has exactly
// one valid encoding.

import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  encodeMesh,
  MESH_FRAME,
  MESH_HELLO,
  MESH_REFUSAL,
  type MeshMessage,
  type MeshRefusal,
  type RequestKind,
  tryDecodeMesh,
} from '../../../protocol/dht/mesh/messages.ts'
import { u8, u32 } from '../../core/wire/arbitrary.ts'
import {
  annotated,
  type Block,
  blocksOf,
  columns,
  hex,
  tablesUnder,
  toHex,
} from '../../core/wire/notation.ts'
import { cases } from '../../support/cases.ts'

const page = readFileSync(new URL('../../../protocol/dht/mesh/README.md', import.meta.url), 'utf8')
const blocks = (language: string) => blocksOf(page).filter(({ words }) => words[0] === language)

function shown(block: Block): { readonly bytes: Uint8Array; readonly message: MeshMessage } {
  const { bytes, value } = annotated(block)
  const lookup = value.lookup instanceof Uint8Array ? { lookup: number(value.lookup) } : {}
  return { bytes, message: { kind: block.words[1], ...value, ...lookup } as unknown as MeshMessage }
}

function number(bytes: Uint8Array): bigint {
  return BigInt(`0x${toHex(bytes).replaceAll(' ', '')}`)
}

const exactly = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const upTo = (max: number) => fc.integer({ min: 0, max })
const some = fc.uint8Array({ minLength: 1, maxLength: 60 })
const plain = { noNullPrototype: true }
const ask = (kind: RequestKind, bytes: fc.Arbitrary<Uint8Array>) =>
  fc.record(
    {
      kind: fc.constant(kind),
      token: u32,
      lookup: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
      hops: upTo(10),
      detours: upTo(8),
      withinMs: upTo(3_000),
      key: exactly(32),
      bytes,
    },
    plain,
  )
const nothing = fc.constant(new Uint8Array())
const answer = <Kind extends string, Fields>(
  kind: Kind,
  fields: { [K in keyof Fields]: fc.Arbitrary<Fields[K]> },
) => fc.record({ kind: fc.constant(kind), token: u32, ...fields }, plain)
const hops = upTo(10)
const MESSAGES: { readonly [Kind in keyof typeof MESH_FRAME]: fc.Arbitrary<unknown> } = {
  ping: answer('ping', {}),
  pong: answer('pong', {}),
  findNode: ask('findNode', nothing),
  findValue: ask('findValue', nothing),
  getProviders: ask('getProviders', nothing),
  store: ask('store', some),
  addProvider: ask('addProvider', some),
  nodes: answer('nodes', { hops, nodes: fc.array(exactly(32), { maxLength: 20 }) }),
  record: answer('record', { hops, bytes: some }),
  providers: answer('providers', { hops, provided: fc.array(some, { maxLength: 16 }) }),
  stored: answer('stored', { hops, copies: u8 }),
  refused: answer('refused', {
    reason: fc.constantFrom(...(Object.keys(MESH_REFUSAL) as MeshRefusal[])),
  }),
}
const anyMessage = fc.oneof(...Object.values(MESSAGES)) as fc.Arbitrary<MeshMessage>

describe('README of the mesh', () => {
  it.each(blocks('mesh').map((block) => [block.words[1], block] as const))(
    'shows the bytes of %s',
    (_, block) => {
      const { bytes, message } = shown(block)
      expect(tryDecodeMesh(bytes)).toEqual(message)
      expect(toHex(encodeMesh(message))).toBe(toHex(bytes))
    },
  )

  it('shows every message and every refusal reason', () => {
    expect(new Set(blocks('mesh').map(({ words }) => words[1]))).toEqual(
      new Set(Object.keys(MESH_FRAME)),
    )
    const reasons = (tablesUnder(page).get('refused') ?? []).map(([code, name]) => [
      name,
      Number(code),
    ])
    expect(Object.fromEntries(reasons)).toEqual(MESH_REFUSAL)
  })

  it('has malformed examples that the decoder rejects', () => {
    const lines = blocks('malformed').flatMap(({ lines }) => lines)
    expect(lines.length).toBeGreaterThan(10)

    for (const line of lines) {
      expect(tryDecodeMesh(columns(line).bytes), line).toBeUndefined()
    }
  })
})

describe('mesh message', () => {
  it('survives a round trip', async () => {
    await fc.assert(
      fc.property(anyMessage, (message) => {
        expect(tryDecodeMesh(encodeMesh(message))).toEqual(message)
      }),
    )
  })

  it('is either rejected or read as another valid message when altered or truncated', async () => {
    await fc.assert(
      fc.property(
        anyMessage,
        fc.nat(),
        fc.integer({ min: 0, max: 255 }),
        fc.nat(),
        (message, at, by, cut) => {
          const whole = encodeMesh(message)
          whole[at % whole.length] = (whole[at % whole.length] ?? 0) ^ by
          const bytes = whole.subarray(0, whole.length - (cut % 4))
          const read = tryDecodeMesh(bytes)
          if (read !== undefined) {
            expect(toHex(encodeMesh(read))).toBe(toHex(bytes))
          }
        },
      ),
      { numRuns: cases(1_000) },
    )
  })

  it('is refused if its record is too long', () => {
    const head = hex('d9 00000001 00')
    const message = (length: number) => {
      const bytes = new Uint8Array(head.length + length)
      bytes.set(head)
      return tryDecodeMesh(bytes)
    }

    expect(message(72 * 1_024)?.kind).toBe('record')
    expect(message(72 * 1_024 + 1)).toBeUndefined()
  })
})

describe('mesh message types', () => {
  it('have distinct type codes', () => {
    expect(new Set([MESH_HELLO, ...Object.values(MESH_FRAME)]).size).toBe(13)
  })
})
