// Tests identities that are derived from a secret.

import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { createIdentitySecret } from '../../../client/core/login/create-token.ts'
import type { IdentitySecret } from '../../../client/index.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { secretOf } from '../../support/clients/users.ts'
import { directory, here, url } from './identity-directory.ts'

const open = (secret: IdentitySecret, device = '', options = {}) =>
  openClient(url, {
    identity: { name: 'auth0|ada+1', secret },
    directory: join(directory, device),
    ...options,
  })

it('gives a user the same id on every device, and other users and versions another', async () => {
  const { id } = await open(() => secretOf('ada'))
  expect((await open(async () => new Response(`${await secretOf('ada')}\n`), 'phone')).id).toBe(id)
  expect((await open(() => secretOf('bob'), 'bob')).id).not.toBe(id)
  expect((await open(() => secretOf('ada', 2), 'later')).id).not.toBe(id)
})

it('calls secret() once per device, even if several tabs start at the same time', async () => {
  const secret = vi.fn(() => secretOf('ada'))
  const tabs = await Promise.all([open(secret), open(secret), open(secret)])
  await Promise.all(tabs.map((tab) => tab.close()))
  await open(secret)
  expect(secret).toHaveBeenCalledOnce()
})

const page = '<!doctype html><title>Please sign in</title><div id="root"></div>'

it.each<[string, () => unknown, string, string]>([
  ['an error status', () => new Response(page, { status: 502 }), 'secret-failed', 'status 502'],
  ['a refusal', () => new Response(page, { status: 401 }), 'not-allowed', 'status 401'],
  ['a page with status 200', () => new Response(page), 'secret-failed', 'not an identity secret'],
  [
    'a text that looks like a key',
    () => 'authentication_required_please_log_in_again',
    'secret-failed',
    '43',
  ],
  [
    'the bytes of a page',
    () => new TextEncoder().encode(page),
    'secret-failed',
    `${page.length} bytes`,
  ],
  [
    'a truncated secret',
    async () => (await secretOf('ada')).slice(0, -3),
    'secret-failed',
    'not an identity',
  ],
  ['too few bytes', () => new Uint8Array(8), 'secret-failed', '8 bytes'],
  ['nothing', () => {}, 'secret-failed', 'undefined'],
  [
    'an exception',
    () => Promise.reject(new TypeError('Failed to fetch')),
    'secret-failed',
    'Failed to fetch',
  ],
])(
  'stores nothing if secret() answers with %s, and asks again next time',
  async (_, secret, kind, cause) => {
    await expect(open(secret as IdentitySecret)).rejects.toMatchObject({
      ...(kind === 'secret-failed' ? { code: 'identity-locked', reason: kind } : { code: kind }),
      message: expect.stringContaining(cause),
    })
    expect(await here().list()).toEqual([])
    expect((await open(() => secretOf('ada'))).id).toBe(
      (await open(() => secretOf('ada'), 'phone')).id,
    )
  },
)

it('stops waiting for secret() when the call is aborted, and lets another tab ask', async () => {
  const aborting = new AbortController()
  const hangs = () => new Promise<string>(() => aborting.abort())
  expect(await codeOf(open(hangs, '', { signal: aborting.signal }))).toBe('aborted')
  await open(() => secretOf('ada'))
})

it('createIdentitySecret never changes its result, and rejects weak or missing input', async () => {
  const key = 'k'.repeat(32)

  // Changing the derivation would lock every user out of their documents.
  expect(await createIdentitySecret(key, { network: 'default', userId: 'ada' })).toBe(
    'waypost-secret-_kZldNFMVQ-WUev7eKjdUrMB9RQZgY_reTSeHygAVKM',
  )
  await expect(
    createIdentitySecret('short', { network: 'default', userId: 'ada' }),
  ).rejects.toThrow(TypeError)

  for (const userId of ['', undefined, 7]) {
    await expect(
      createIdentitySecret(key, { network: 'default', userId: userId as string }),
    ).rejects.toThrow(TypeError)
  }

  await expect(
    createIdentitySecret(key, { network: 'default', userId: 'ada', version: Number.NaN }),
  ).rejects.toThrow(TypeError)
})
