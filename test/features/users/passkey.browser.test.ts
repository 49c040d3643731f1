// Tests passkey secrets with Chromium's virtual authenticator.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'

const APP = `import { connect } from './test/support/clients/connect.ts'; import { identities } from './client/index.ts'
import { passkeySecret } from './client/features/users/passkey.ts'
export const list = () => identities.list()
export async function signIn(options) {
  const identity = { name: 'ada', secret: () => passkeySecret(options) }
  const waypost = await connect('/edge', { identity }).catch((error) => error)
  await waypost.signOut?.()
  return waypost.id ?? waypost.code
}`
const CREATE = { create: { userName: 'ada@example.com' } }

let browser: TestBrowser
let script: string

beforeAll(async () => {
  ;[browser, script] = await Promise.all([TestBrowser.launch(), pageScript('app', APP)])
})
afterEach(() => browser?.closePages())
afterAll(() => browser?.close())

async function openPage(hasPrf: boolean) {
  const page = await browser.emptyPage()

  // A passkey cannot belong to an IP address.
  await page.goto(browser.url.replace('127.0.0.1', 'localhost'))
  await page.evaluate(script)
  const session = await page.context().newCDPSession(page)
  await session.send('WebAuthn.enable')
  const { authenticatorId } = await session.send('WebAuthn.addVirtualAuthenticator', {
    options: {
      protocol: 'ctap2',
      ctap2Version: 'ctap2_1',
      transport: 'internal',
      hasResidentKey: true,
      hasUserVerification: true,
      isUserVerified: true,
      hasPrf,
    },
  })

  const signIn = (options = {}) => page.evaluate(`app.signIn(${JSON.stringify(options)})`)
  return { page, session, authenticatorId, signIn }
}

it('a passkey restores the same identity after all local data is gone, and another passkey gives another', async () => {
  const { page, session, authenticatorId, signIn } = await openPage(true)
  expect(await signIn(), 'there is no passkey yet').toBe('aborted')
  const id = await signIn(CREATE)
  expect(id).toMatch(/^b[a-z2-7]{40,}$/)
  expect(await page.evaluate('app.list()')).toEqual([])
  expect(await signIn()).toBe(id)
  const other = await signIn(CREATE)
  expect(other).toMatch(/^b[a-z2-7]{40,}$/)
  expect(other).not.toBe(id)
  const { credentials } = await session.send('WebAuthn.getCredentials', { authenticatorId })
  expect(credentials, 'the first passkey was not overwritten').toHaveLength(2)
})

it('reports a passkey without PRF, and a browser without passkeys, as unsupported', async () => {
  const { page, signIn } = await openPage(false)
  expect([await signIn(CREATE), await signIn()]).toEqual(['unsupported', 'unsupported'])
  await page.evaluate('delete globalThis.PublicKeyCredential')
  expect(await signIn()).toBe('unsupported')
  expect(await page.evaluate('app.list()')).toEqual([])
})
