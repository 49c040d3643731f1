// Tests the rules of a closed edge: which values are a valid `Access`, what an `Access` allows, and
// which lease it results in.

import { describe, expect, it } from 'vitest'
import {
  type Access,
  type AccessNeed,
  accessProblem,
  EXPIRED,
  findDenial,
  isReadOnly,
  matches,
  parseDocumentScope,
  USER_BYTES_MAX,
} from '../../../protocol/core/access/access.ts'
import {
  createLease,
  leaseHeader,
  leaseLifetimeMs,
  parseLease,
  renewalMarginMs,
} from '../../../protocol/core/access/lease.ts'
import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'

const NEED: AccessNeed = { network: 'default', right: 'join' }
const OTHER_NETWORK = 'the user may not use this network; name it as `network` in the token'

describe('an access', () => {
  const names = {
    valid: [[], ['a', 'b*']],
    invalid: ['a', ['a', 1], null],
    expected: 'a list of strings',
  }

  const date = { valid: [new Date(0)], invalid: [0, new Date(Number.NaN)], expected: 'a Date' }
  it.each(
    Object.entries({
      userId: { valid: ['ada'], invalid: [1], expected: 'a string' },
      loggedInAt: date,
      claims: { valid: [{ a: 1 }], invalid: [[], null, 'a'], expected: 'an object' },
      network: {
        valid: ['a'],
        invalid: [['a'], 'a*', '', null],
        expected: 'the name of a network',
      },
      rooms: names,
      documents: names,
      readOnly: names,
      rights: {
        valid: [['join', 'send', 'presence', 'mail', 'dht']],
        invalid: ['join', ['join', 'admin']],
        expected: 'a list of join, send',
      },
      mayReplaceIdentity: { valid: [true, false], invalid: ['false'], expected: 'a boolean' },
      expiresAt: date,
      issuedAt: date,
    }),
  )('has a type for %s', (name, { valid, invalid, expected }) => {
    for (const value of [undefined, ...valid]) {
      expect(accessProblem({ [name]: value })).toBeUndefined()
    }

    for (const value of invalid) {
      expect(accessProblem({ [name]: value })).toContain(`${name} must be ${expected}`)
    }
  })

  it('must be a plain object without unknown fields', () => {
    for (const value of [true, null, [], new Error('refused'), new Response()]) {
      expect(accessProblem(value)).toBe('the access must be an object')
    }

    expect(accessProblem({ room: ['a'] })).toContain("unknown field 'room'; use userId, loggedInAt")
  })

  it("has neither the server's user id, nor one that UTF-8 would change", () => {
    expect(accessProblem({ userId: SERVER_USER_ID })).toContain('is reserved')
    expect(accessProblem({ userId: 'ada\ud800' })).toContain('lone surrogate')
  })

  it('limits the size of the user in bytes', () => {
    const userId = 'x'.repeat(USER_BYTES_MAX - '{"userId":""}'.length)
    expect(accessProblem({ userId })).toBeUndefined()
    expect(accessProblem({ userId: userId.replace('x', 'é') })).toContain('at most 512 bytes')
    expect(accessProblem({ claims: { userId } })).toContain('at most 512 bytes')
  })

  it.each<[Access, Partial<AccessNeed>, string | undefined]>([
    [{}, { room: 'a', document: 'd' }, undefined],
    [{ expiresAt: new Date(1_001) }, {}, undefined],
    [{ expiresAt: new Date(1_000) }, {}, EXPIRED.access],
    [{ network: 'demo' }, { network: 'demo' }, undefined],
    [{ network: 'demo' }, {}, OTHER_NETWORK],
    [{}, { network: 'demo' }, OTHER_NETWORK],
    [{ rooms: ['a'], documents: [] }, { room: 'a' }, undefined],
    [
      { rooms: ['a'] },
      { room: 'b' },
      "the user may not join 'b'; add it to `rooms` in your login handler or token",
    ],
    [{ rooms: [], documents: ['d'] }, { document: 'd' }, undefined],
    [{ documents: ['d'] }, { document: 'e' }, 'the user may not open this document'],
    [{ rights: ['join'] }, {}, undefined],
    [{ rights: ['mail'] }, {}, "the user lacks the right 'join'"],
    [{}, { right: undefined }, undefined],
    [{ rights: ['mail'] }, { right: undefined }, undefined],
    [{ rights: [] }, { right: undefined }, 'the user has no rights'],
  ])('%j with the need %j is denied with: %s', (access, need, denial) => {
    expect(findDenial(access, { ...NEED, ...need }, 1_000)).toBe(denial)
  })
})

it("a denial shortens a long room name, so that its advice fits into a socket's close reason", () => {
  const denialOf = (room: string) => findDenial({ rooms: [] }, { ...NEED, room }, 0)

  expect(denialOf('x'.repeat(28))).toContain(`'${'x'.repeat(28)}'`)
  expect(denialOf('x'.repeat(29))).toContain(`'${'x'.repeat(25)}...'`)
})

it('a pattern matches a whole name, or a prefix if it ends with an asterisk', () => {
  const names = ['lobby', 'lobby2', 'lobb', 'team-', 'team-a', 'teams', 'my-team-']
  expect(names.filter((name) => matches(['lobby', 'team-*'], name))).toEqual([
    'lobby',
    'team-',
    'team-a',
  ])

  expect([matches(undefined, 'a'), matches([], 'a')]).toEqual([true, false])
})

it('a prefix makes rooms read-only, but a document needs its whole id or an asterisk', () => {
  const access = { readOnly: ['news-*', 'doc'] }
  const needs = [
    { room: 'news-1' },
    { room: 'chat' },
    { document: 'doc' },
    { document: 'news-1' },
    {},
  ]

  expect(needs.map((need) => isReadOnly(access, need))).toEqual([true, false, true, false, false])
  expect(needs.map((need) => isReadOnly({ readOnly: ['*'] }, need))).toEqual([
    true,
    true,
    true,
    true,
    false,
  ])

  expect(needs.some((need) => isReadOnly({}, need))).toBe(false)
})

it("finds the document in its scope and in its hidden room's name", () => {
  const rooms = ['waypost/document:abc', 'waypost/document:abc/key', 'lobby', undefined]
  expect(rooms.map(parseDocumentScope)).toEqual(['abc', 'abc', undefined, undefined])
})

describe('a lease', () => {
  const room = { ...NEED, room: 'lobby' }

  it('lasts as long as its token, but from one to ten times the setting, and for at most ten minutes', () => {
    const lifetimes = [0, 5_000, 99_000].map((validForMs) => leaseLifetimeMs(validForMs, 1_000))
    expect(lifetimes).toEqual([1_000, 5_000, 10_000])
    expect(leaseLifetimeMs(3_600_000, 120_000)).toBe(600_000)
  })

  it('is renewed halfway, or 30 seconds before it ends if that is later', () => {
    expect(
      [10_000, 600_000].map((ms) => renewalMarginMs(createLease('peer', {}, ms, room))),
    ).toEqual([5_000, 30_000])
  })

  it.each<[Access, number]>([
    [{}, 0],
    [{ readOnly: ['lobby'] }, DENIED.send],
    [{ rights: ['join', 'send', 'mail'] }, DENIED.presence | DENIED.dht],
    [{ rights: ['send', 'presence', 'dht'], readOnly: ['*'] }, DENIED.send | DENIED.mail],
  ])('for %j denies the bits %i', (access, denied) => {
    expect(createLease('peer', access, 1, room).denied).toBe(denied)
  })

  it('reveals the user only in a room of the application', () => {
    const access = { userId: 'ada', claims: { team: 1 }, loggedInAt: new Date() }
    expect(createLease('peer', access, 1, room).user).toBe('{"userId":"ada","claims":{"team":1}}')
    expect(createLease('peer', access, 1, NEED).user).toBe('{}')
  })

  it('survives its header, which is absent on an open edge', () => {
    const lease = createLease('peer', { userId: 'Åda ☃' }, 1, room)
    const received = [lease, undefined].map((each) =>
      new Headers(leaseHeader(each)).get('x-waypost-lease'),
    )
    expect(received.map(parseLease)).toEqual([lease, undefined])
  })
})
