// Validates the names, passphrases and directories that an application passes for its identities.
// `what` names the call and the argument in error messages.

import {
  IDENTITY_NAME_LENGTH_MAX,
  PASSPHRASE_LENGTH_MAX,
} from '../../../protocol/core/identity/storage/limits.ts'
import { checkOptions } from '../base/options.ts'
import type { IdentityChoice } from './open-identity.ts'

export function checkIdentityChoice(
  what: string,
  choice: IdentityChoice,
): Exclude<IdentityChoice, string> {
  if (typeof choice === 'string') {
    checkName(what, choice)
    return { name: choice }
  }

  if (typeof choice !== 'object' || choice === null) {
    throw new TypeError(`${what} must be a name, or { name, secret?, passphrase? }`)
  }

  checkOptions(what, choice, ['name', 'secret', 'passphrase', 'directory'])

  // A `secret` that is undefined by mistake would silently give each device its own identity.
  if ('secret' in choice && typeof choice.secret !== 'function') {
    throw new TypeError(`${what}: secret must be a function, which is called once per device`)
  }

  checkName(`${what}: name`, choice.name)

  if (choice.passphrase !== undefined) {
    checkPassphrase(`${what}: passphrase`, choice.passphrase)
  }

  checkDirectory(what, choice.directory)
  return choice
}

export function checkName(what: string, name: string): void {
  if (typeof name !== 'string') {
    throw new TypeError(`${what} must be a string`)
  }

  // Any printable ASCII character is allowed, because names are often user ids such as 'auth0|17'
  // or email addresses.
  if (name.length > IDENTITY_NAME_LENGTH_MAX || !/^[!-~]+$/.test(name)) {
    throw new RangeError(`${what} is not well formed: ${JSON.stringify(name)}`)
  }
}

export function checkPassphrase(what: string, passphrase: string): void {
  if (typeof passphrase !== 'string') {
    throw new TypeError(`${what} must be a string`)
  }

  if (passphrase === '') {
    throw new RangeError(`${what} must not be empty`)
  }

  if (passphrase.length > PASSPHRASE_LENGTH_MAX) {
    throw new RangeError(`${what} must have at most ${PASSPHRASE_LENGTH_MAX} characters`)
  }
}

export function checkDirectory(what: string, directory: string | undefined): void {
  if (directory === undefined) {
    return
  }

  if (typeof directory !== 'string') {
    throw new TypeError(`${what}: the directory must be a string`)
  }

  if (directory === '') {
    throw new RangeError(`${what}: the directory must not be empty`)
  }
}

/** Reads a passphrase from an options object, and rejects any other option. */
export function readPassphraseOption<Name extends string>(
  what: string,
  option: Name,
  options: { readonly [name in Name]?: string } | undefined,
): string | undefined {
  checkOptions(what, options, [option])

  const passphrase = options?.[option]
  if (passphrase !== undefined) {
    checkPassphrase(`${what}: ${option}`, passphrase)
  }

  return passphrase
}
