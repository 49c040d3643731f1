// Invalid arguments throw a TypeError or RangeError that names them, even without an edge.

import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { Listeners } from '../../../client/core/base/listeners.ts'
import { identitiesIn } from '../../../client/core/identity/identity-manager.ts'
import { connect } from '../../../client/index.ts'

/** Bypasses the type checker, so that tests can pass invalid arguments. */
const loosely = (value: unknown) => value as never
const EDGE = 'http://127.0.0.1:9'

describe('connect', () => {
  it.each<[string, unknown, unknown, new () => Error, RegExp]>([
    ['a URL that is none', 'not a url', {}, TypeError, /connect: the edge must be a URL/],
    ['another scheme', 'ftp://x', {}, TypeError, /connect: the edge must be an https: or http: URL/],
    ['nothing', undefined, {}, TypeError, /connect: the edge/],
    ['a password in the URL', 'https://me:secret@x', {}, TypeError, /user name or password/],
    ['null for options', EDGE, null, TypeError, /connect: options/],
    ['a misspelt option', EDGE, { relayonly: true }, TypeError, /connect: unknown option 'relayonly'/],
    ['a network that is no text', EDGE, { network: 7 }, TypeError, /connect: network/],
    ['a network that is no name', EDGE, { network: 'a/b' }, RangeError, /connect: network/],
    ['relayOnly as text', EDGE, { relayOnly: 'yes' }, TypeError, /connect: relayOnly/],
    [
      'iceServers that are none',
      EDGE,
      { iceServers: [{ urls: 'http://x' }] },
      TypeError,
      /connect: iceServers/,
    ],
    ['a timeout of text', EDGE, { timeoutMs: '5' }, TypeError, /connect: timeoutMs/],
    ['a timeout of nothing', EDGE, { timeoutMs: 0 }, RangeError, /connect: timeoutMs/],
    ['an endless timeout', EDGE, { timeoutMs: Number.POSITIVE_INFINITY }, RangeError, /connect: timeoutMs/],
    ['a signal that is none', EDGE, { signal: {} }, TypeError, /connect: signal/],
    ['an identity that is no choice', EDGE, { identity: 7 }, TypeError, /connect: identity must be a name/],
    ['null for an identity', EDGE, { identity: null }, TypeError, /connect: identity must be a name/],
    ['an identity without a name', EDGE, { identity: {} }, TypeError, /connect: identity: name/],
    [
      'an identity whose name is none',
      EDGE,
      { identity: '../alice' },
      RangeError,
      /connect: identity is not/,
    ],
    ['a name that is too long', EDGE, { identity: 'a'.repeat(65) }, RangeError, /connect: identity is not/],
    [
      'a misspelt option of an identity',
      EDGE,
      { identity: { name: 'alice', passPhrase: 'x' } },
      TypeError,
      /connect: identity: unknown option 'passPhrase'/,
    ],
    [
      'an empty passphrase',
      EDGE,
      { identity: { name: 'alice', passphrase: '' } },
      RangeError,
      /connect: identity: passphrase must not be empty/,
    ],
    [
      'a directory that is none',
      EDGE,
      { identity: { name: 'alice', directory: 7 } },
      TypeError,
      /connect: identity: the directory/,
    ],
  ])('refuses %s', async (_, edge, options, kind, message) => {
    const failing = connect(loosely(edge), loosely(options))
    await expect(failing).rejects.toThrow(kind)
    await expect(failing).rejects.toThrow(message)
  })
})

describe('the methods of identitiesIn()', () => {
  // This folder cannot be created, so any error that names an argument must come from validation.
  const kept = identitiesIn('/dev/null/nowhere')

  it.each<[string, () => Promise<unknown>, new () => Error, RegExp]>([
    ['an empty name', () => kept.forget(''), RangeError, /forget: name/],
    ['a name that is no text', () => kept.forget(loosely(7)), TypeError, /forget: name/],
    ['a name that is a path', () => kept.forget('a/b'), RangeError, /forget: name/],
    ['a passphrase as the options', () => kept.export('a', 'p', loosely('p')), TypeError, /export: options/],
    [
      'a misspelt option',
      () => kept.export('a', 'p', loosely({ lock: 'p' })),
      TypeError,
      /unknown option 'lock'/,
    ],
    ['no passphrase', () => kept.export('a', loosely(undefined)), TypeError, /export: passphrase/],
    ['an empty passphrase', () => kept.export('a', ''), RangeError, /export: passphrase must not be empty/],
    ['an endless passphrase', () => kept.export('a', 'x'.repeat(1_025)), RangeError, /at most 1024/],
    ['a backup that is no text', () => kept.import('a', loosely(7), 'p'), TypeError, /import: backup/],
    ['an empty lock', () => kept.import('a', 'b', 'p', { lock: '' }), RangeError, /import: lock/],
    ['a directory that is no text', () => identitiesIn(loosely(7)).list(), TypeError, /the directory/],
    ['a directory of nothing', () => identitiesIn('').list(), RangeError, /the directory/],
  ])('refuse %s', async (_, call, kind, message) => {
    const failing = call()
    await expect(failing).rejects.toThrow(kind)
    await expect(failing).rejects.toThrow(message)
  })
})

describe('a listener', () => {
  interface Events {
    word(word: string): void
  }
  const make = () => new Listeners<Events>('waypost', ['word'])

  it('must be a function, and must be registered for a known event', () => {
    expect(() =>
      make().add(
        loosely('wrod'),
        loosely(() => {}),
      ),
    ).toThrow(/'wrod'.*word/)
    expect(() => make().add('word', loosely('listener'))).toThrow(TypeError)
  })

  it('is called until it is removed', () => {
    const listeners = make()
    const heard: string[] = []
    const remove = listeners.add('word', (word) => heard.push(`1 ${word}`))
    listeners.add('word', (word) => heard.push(`2 ${word}`))
    listeners.emit('word', 'a')
    remove()
    remove()
    listeners.emit('word', 'b')
    expect(heard).toEqual(['1 a', '2 a', '2 b'])
  })

  it('is not called for the current event if another listener adds it during that event', () => {
    const listeners = make()
    const heard: string[] = []
    listeners.add('word', () => listeners.add('word', (word) => heard.push(word)))
    listeners.emit('word', 'a')
    expect(heard).toEqual([])
  })

  it('can return any kind of promise', async () => {
    const listeners = make()
    expect(listeners.emit('word', 'nobody listens')).toEqual([])
    let done = 0
    const finish = () => void done++
    listeners.add('word', async () => finish())
    listeners.add('word', () => runInNewContext('Promise.resolve().then(finish)', { finish }))
    await Promise.all(listeners.emit('word', 'a'))
    expect(done).toBe(2)
  })
})
