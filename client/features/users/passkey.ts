// Derives an identity's secret from a passkey, with WebAuthn's PRF extension. The passkey does not
// authenticate anyone here, so there is no server challenge, and its signature is ignored.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { checkOptions } from '../../host/index.ts'

/** The options of `passkeySecret()`. */
export interface PasskeyOptions {
  /**
   * Creates a new passkey with this account name, instead of asking for an existing one. Do this
   * once per user, not once per device.
   */
  readonly create?: { readonly userName: string } | undefined
  /**
   * The domain that the passkey belongs to. The default is the page's. Set it to share the passkey
   * between subdomains.
   */
  readonly rpId?: string
  readonly signal?: AbortSignal
}

/** ES256, EdDSA and RS256, which together cover all authenticators. */
const COSE_ALGORITHMS = [-7, -8, -257]
/** A security key gives different results with and without verification, so we require it. */
const USER_VERIFICATION = 'required'
const NO_PRF = 'this passkey cannot produce encryption keys'

/** What the browser's prompts for creating and for using a passkey have in common. */
interface Prompt {
  readonly rpId: string
  readonly signal: AbortSignal
  readonly challenge: Uint8Array<ArrayBuffer>
  readonly extensions: AuthenticationExtensionsClientInputs
}

/**
 * Asks the user for a passkey, and resolves to a secret for `identity.secret` that only this
 * passkey can produce. Some browsers show the prompt only after a click.
 *
 * @throws {WaypostError} `unsupported` if the browser or the passkey lacks the PRF extension, or
 * `aborted` if the user cancels.
 * @example
 * const secret = () => passkeySecret({ create: user.isNew ? { userName: user.email } : undefined })
 * const waypost = createClient({ edge: '/edge', token, identity: { name: user.id, secret } })
 */
export async function passkeySecret(options: PasskeyOptions = {}): Promise<Uint8Array> {
  checkOptions('passkeySecret', options, ['create', 'rpId', 'signal'])

  if (typeof PublicKeyCredential === 'undefined') {
    throw unsupportedError('passkeys are not available here')
  }

  const { create, rpId = location.hostname, signal = new AbortController().signal } = options
  const challenge = crypto.getRandomValues(new Uint8Array(32))
  const extensions = {
    prf: { eval: { first: new TextEncoder().encode('waypost/1 identity secret') } },
  }
  const prompt = { rpId, signal, challenge, extensions }

  if (create === undefined) {
    return secretFromExistingPasskey(prompt, [])
  }

  return secretFromNewPasskey(prompt, create.userName)
}

async function secretFromNewPasskey(prompt: Prompt, userName: string): Promise<Uint8Array> {
  const { rpId, signal, challenge, extensions } = prompt
  const publicKey: PublicKeyCredentialCreationOptions = {
    challenge,
    extensions,
    rp: { id: rpId, name: rpId },
    // The user handle is random, because a new passkey would overwrite one with the same handle,
    // and with it the only copy of a secret.
    user: { id: challenge, name: userName, displayName: userName },
    pubKeyCredParams: COSE_ALGORITHMS.map((alg) => ({ type: 'public-key', alg })),
    authenticatorSelection: { residentKey: 'required', userVerification: USER_VERIFICATION },
  }

  const creating = navigator.credentials.create({ publicKey, signal })
  const { id, prf, secret } = await readPrfOutput(creating)
  if (secret !== undefined) {
    return secret
  }

  if (!prf?.enabled) {
    throw unsupportedError(NO_PRF)
  }

  // Some authenticators evaluate the PRF only when the passkey is used.
  return secretFromExistingPasskey(prompt, [{ type: 'public-key', id }])
}

/** With an empty `allowCredentials`, the user chooses among all passkeys of the domain. */
async function secretFromExistingPasskey(
  { signal, ...prompt }: Prompt,
  allowCredentials: PublicKeyCredentialDescriptor[],
): Promise<Uint8Array> {
  const publicKey = { ...prompt, userVerification: USER_VERIFICATION, allowCredentials } as const
  const { secret } = await readPrfOutput(navigator.credentials.get({ publicKey, signal }))
  if (secret === undefined) {
    throw unsupportedError(NO_PRF)
  }

  return secret
}

/**
 * Waits for the browser's prompt. `secret` is undefined if the authenticator gave no PRF output.
 */
async function readPrfOutput(request: Promise<Credential | null>) {
  const credential = (await request.catch(throwPromptError)) as PublicKeyCredential

  const { prf } = credential.getClientExtensionResults()
  const first = prf?.results?.first as ArrayBuffer | undefined
  return { id: credential.rawId, prf, secret: first && new Uint8Array(first) }
}

function throwPromptError(cause: Error): never {
  // For privacy, browsers do not say whether the user cancelled or has no passkey.
  if (cause.name === 'NotAllowedError' || cause.name === 'AbortError') {
    const message = 'the passkey prompt was cancelled, or found no passkey'
    throw new WaypostError('aborted', message, { cause })
  }

  throw identityError('secret-failed', `the passkey could not be used: ${cause.message}`, { cause })
}

function unsupportedError(problem: string): WaypostError {
  const hint =
    "Passkey secrets need a secure page and WebAuthn's PRF extension. Offer a recovery phrase instead."
  return new WaypostError('unsupported', problem, { hint })
}
