// Tests that recovery phrases are random, stay valid, and catch typos.

import { expect, it } from 'vitest'
import {
  createRecoveryPhrase,
  recoveryPhraseSecret,
} from '../../../client/features/users/recovery-phrase.ts'

const phrase = createRecoveryPhrase()
const words = phrase.split(' ')
const isAccepted = (text: string) => {
  try {
    return recoveryPhraseSecret(text).length === 32
  } catch (error) {
    expect(error).toMatchObject({ code: 'identity-locked', reason: 'wrong-passphrase' })
    return false
  }
}

it('every phrase is new, and all of its 128 random bits reach the secret', () => {
  const secrets = Array.from({ length: 200 }, () => recoveryPhraseSecret(createRecoveryPhrase()))
  expect(new Set(secrets.map(String)).size).toBe(200)

  for (let bit = 0; bit < 128; bit++) {
    expect(new Set(secrets.map((secret) => ((secret[bit >> 3] ?? 0) >> (bit & 7)) & 1)).size).toBe(
      2,
    )
  }
})

it('a phrase that was written down keeps giving the same secret', () => {
  const secret = Buffer.from(
    recoveryPhraseSecret('babad bamag bibaj bimal boban bomar bubat bumaz nohuj tigit'),
  )
  expect(secret.toString('hex', 0, 16)).toBe('000102030405060708090a0b0c0d0e0f')
  expect(secret.toString('utf8', 16)).toBe('waypost/1 phrase')
})

it('ignores case, spacing, punctuation and numbering', () => {
  const numbered = words.map((word, index) => `${index + 1}. ${word}`).join('\n')
  for (const text of [phrase.toUpperCase(), ` ${words.join(' -\t')} `, words.join(''), numbered]) {
    expect(recoveryPhraseSecret(text)).toEqual(recoveryPhraseSecret(phrase))
  }
})

it('rejects every wrong letter, swapped or missing words, and a phrase that the user made up', () => {
  for (let at = 0; at < phrase.length; at++) {
    for (const letter of 'abcdefghijklmnopqrstuvwxyz') {
      expect(isAccepted(phrase.slice(0, at) + letter + phrase.slice(at + 1))).toBe(
        letter === phrase[at],
      )
    }
  }

  for (const [at, word] of words.entries()) {
    const swapped = words.with(at, words[0] ?? '').with(0, word)
    expect(isAccepted(swapped.join(' '))).toBe(word === words[0])
    expect(isAccepted(words.toSpliced(at, 1).join(' '))).toBe(false)
  }

  for (const text of ['', 'correct horse battery staple', 'babab '.repeat(10)]) {
    expect(isAccepted(text)).toBe(false)
  }
})
