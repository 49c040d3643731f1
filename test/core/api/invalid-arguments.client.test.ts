// Tests that an invalid argument causes a TypeError or RangeError that names the argument, even if
// no edge is reachable.

import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { Listeners } from '../../../client/core/base/listeners.ts'
import { identitiesIn } from '../../../client/core/identity/identities.ts'
import { createClient } from '../../../client/index.ts'

/** Bypasses the type checker, so that tests can pass invalid arguments. */
const loosely = (value: unknown) => value as never
const EDGE = 'http://127.0.0.1:9'

describe('createClient', () => {
  it.each<[string, unknown, object, new () => Error, RegExp]>([
    ['an invalid URL', 'not a url', {}, TypeError, /createClient: the edge must be a URL/],
    [
      'a URL with an unsupported scheme',
      'ftp://x',
      {},
      TypeError,
      /createClient: the edge must be an https: or http: URL/,
    ],
    ['a missing URL', undefined, {}, TypeError, /createClient: the edge/],
    ['a password in the URL', 'https://me:secret@x', {}, TypeError, /user name or password/],
    [
      'a misspelt option',
      EDGE,
      { relayonly: true },
      TypeError,
      /createClient: unknown option 'relayonly'/,
    ],
    ['a network that is not a string', EDGE, { network: 7 }, TypeError, /createClient: network/],
    ['an invalid network name', EDGE, { network: 'a/b' }, RangeError, /createClient: network/],
    ['a string for relayOnly', EDGE, { relayOnly: 'yes' }, TypeError, /createClient: relayOnly/],
    [
      'invalid iceServers',
      EDGE,
      { iceServers: [{ urls: 'http://x' }] },
      TypeError,
      /createClient: iceServers/,
    ],
    [
      'a signal that is not an AbortSignal',
      EDGE,
      { signal: {} },
      TypeError,
      /createClient: signal/,
    ],
    [
      'a number as the identity',
      EDGE,
      { identity: 7 },
      TypeError,
      /createClient: identity must be a name/,
    ],
    [
      'null as the identity',
      EDGE,
      { identity: null },
      TypeError,
      /createClient: identity must be a name/,
    ],
    [
      'an identity without a name',
      EDGE,
      { identity: {} },
      TypeError,
      /createClient: identity: name/,
    ],
    [
      'an invalid identity name',
      EDGE,
      { identity: 'ali ce' },
      RangeError,
      /createClient: identity is not/,
    ],
    [
      'an overlong identity name',
      EDGE,
      { identity: 'a'.repeat(65) },
      RangeError,
      /createClient: identity is not/,
    ],
    [
      'a misspelt identity option',
      EDGE,
      { identity: { name: 'alice', passPhrase: 'x' } },
      TypeError,
      /createClient: identity: unknown option 'passPhrase'/,
    ],
    [
      'an empty passphrase',
      EDGE,
      { identity: { name: 'alice', passphrase: '' } },
      RangeError,
      /createClient: identity: passphrase must not be empty/,
    ],
    [
      'a directory that is not a string',
      EDGE,
      { identity: { name: 'alice', directory: 7 } },
      TypeError,
      /createClient: identity: the directory/,
    ],
  ])('refuses %s', async (_, edge, options, kind, message) => {
    const start = async () => createClient(loosely({ edge, ...options })).ready
    const failing = start()
    await expect(failing).rejects.toThrow(kind)
    await expect(failing).rejects.toThrow(message)
  })

  it('refuses null as the options', () => {
    const start = () => createClient(loosely(null))
    expect(start).toThrow(TypeError)
    expect(start).toThrow(/createClient: options/)
  })
})

describe('the methods of identitiesIn()', () => {
  // This folder cannot be created, so any error that names an argument must come from validation.
  const kept = identitiesIn(`${import.meta.filename}/nowhere`)

  it.each<[string, () => Promise<unknown>, new () => Error, RegExp]>([
    ['an empty name', () => kept.forget(''), RangeError, /forget: name/],
    ['a name that is not a string', () => kept.forget(loosely(7)), TypeError, /forget: name/],
    ['a name with a control character', () => kept.forget('a\0b'), RangeError, /forget: name/],
    [
      'a passphrase as the options',
      () => kept.export('a', 'p', loosely('p')),
      TypeError,
      /export: options/,
    ],
    [
      'a misspelt option',
      () => kept.export('a', 'p', loosely({ lock: 'p' })),
      TypeError,
      /unknown option 'lock'/,
    ],
    ['no passphrase', () => kept.export('a', loosely(undefined)), TypeError, /export: passphrase/],
    [
      'an empty passphrase',
      () => kept.export('a', ''),
      RangeError,
      /export: passphrase must not be empty/,
    ],
    [
      'an overlong passphrase',
      () => kept.export('a', 'x'.repeat(1_025)),
      RangeError,
      /at most 1024/,
    ],
    [
      'a backup that is not a string',
      () => kept.import('a', loosely(7), 'p'),
      TypeError,
      /import: backup/,
    ],
    ['an empty lock', () => kept.import('a', 'b', 'p', { lock: '' }), RangeError, /import: lock/],
    ['a non-string directory', () => identitiesIn(loosely(7)).list(), TypeError, /the directory/],
    ['an empty directory path', () => identitiesIn('').list(), RangeError, /the directory/],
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
