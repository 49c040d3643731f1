// Tests how the messages that bind a direct connection travel, and when the connection is given up.

import { describe, expect, it } from 'vitest'
import { encodeHeader } from '../../../../protocol/core/session/handshake/header.ts'
import { LENGTH } from '../../../../protocol/core/session/handshake/layout.ts'
import { BindingMachine } from '../../../../protocol/core/webrtc/negotiation/binding.ts'

function message(type: 'join' | 'accept', filler = 0): Uint8Array {
  const bytes = new Uint8Array(LENGTH[type]).fill(filler)
  bytes.set(encodeHeader(type))
  return bytes
}

const JOIN = message('join')
const ACCEPT = message('accept')
const ENDS = { ours: Uint8Array.of(1), theirs: Uint8Array.of(2) }
const FORGED = { ours: ENDS.ours, theirs: Uint8Array.of(66) }
const REFUSAL = [{ kind: 'drop', reason: 'wrong-peer' }, { kind: 'giveUp' }]

function described(hasSession = () => true): BindingMachine {
  const machine = new BindingMachine(hasSession)
  machine.receive({ kind: 'negotiated', ends: ENDS })
  return machine
}

/** An initiator whose join has been answered during ICE. */
function answered(): BindingMachine {
  const machine = described()
  machine.receive({ kind: 'send', bytes: JOIN })
  expect(machine.receive({ kind: 'received', bytes: ACCEPT, via: 'signal' })).toEqual([])

  return machine
}

describe('the initiator', () => {
  it('holds the accept until the connection opens, and ignores its copy', () => {
    const machine = answered()

    expect(machine.receive({ kind: 'send', bytes: JOIN })).toEqual([])
    expect(machine.receive({ kind: 'opened', ends: ENDS })).toEqual([
      { kind: 'deliver', bytes: ACCEPT },
    ])
    expect(machine.receive({ kind: 'received', bytes: ACCEPT, via: 'connection' })).toEqual([])
  })

  it('repeats the join of a new session on the connection, and forgets the old accept', () => {
    const machine = answered()
    const bytes = message('join', 1)

    expect(machine.receive({ kind: 'send', bytes })).toEqual([
      { kind: 'send', bytes, via: 'signal' },
    ])
    expect(machine.receive({ kind: 'opened', ends: ENDS })).toEqual([
      { kind: 'send', bytes, via: 'connection' },
    ])
  })
})

describe('the responder', () => {
  it('holds a join until its handshake has finished', () => {
    let hasSession = false
    const machine = described(() => hasSession)
    expect(machine.receive({ kind: 'received', bytes: JOIN, via: 'signal' })).toEqual([])

    hasSession = true
    expect(machine.receive({ kind: 'wake' })).toEqual([{ kind: 'deliver', bytes: JOIN }])
  })

  it('holds a join until it knows the ends, which a Node peer does only on open', () => {
    const machine = new BindingMachine(() => true)
    machine.receive({ kind: 'received', bytes: JOIN, via: 'signal' })

    expect(machine.receive({ kind: 'opened', ends: ENDS })).toEqual([
      { kind: 'addPath', ends: ENDS },
      { kind: 'deliver', bytes: JOIN },
    ])
  })

  it('ignores the copy of a join, but not a retransmission', () => {
    const machine = described()
    machine.receive({ kind: 'received', bytes: JOIN, via: 'signal' })
    machine.receive({ kind: 'opened', ends: ENDS })

    const again = () => machine.receive({ kind: 'received', bytes: JOIN, via: 'connection' })
    expect([again(), again()]).toEqual([[], [{ kind: 'deliver', bytes: JOIN }]])
  })
})

describe('an edge that replaces a description after the binding', () => {
  it.each(['negotiated', 'opened'] as const)('is found out when the connection is %s', (kind) => {
    expect(answered().receive({ kind, ends: FORGED })).toEqual(REFUSAL)
    expect(answered().receive({ kind, ends: undefined })).toEqual(REFUSAL)
  })

  it('is found out during an ICE restart', () => {
    const machine = answered()
    machine.receive({ kind: 'opened', ends: ENDS })

    expect(machine.receive({ kind: 'negotiated', ends: ENDS })).toEqual([])
    expect(machine.receive({ kind: 'negotiated', ends: FORGED })).toEqual(REFUSAL)
  })
})
