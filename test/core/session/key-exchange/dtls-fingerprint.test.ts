// Tests reading the certificate fingerprint from a session description (SDP).

import { describe, expect, it } from 'vitest'
import { parseFingerprint } from '../../../../protocol/core/session/key-exchange/dtls-fingerprint.ts'

const hex = (first: string) =>
  [first, ...Array.from({ length: 31 }, (_, i) => (i + 16).toString(16))].join(':')
const line = (value: string, algorithm = 'sha-256') => `a=fingerprint:${algorithm} ${value}`
const sdp = (...lines: string[]) => ['v=0', 's=-', ...lines, 'a=setup:actpass', ''].join('\r\n')

describe('a certificate fingerprint', () => {
  it('is read in upper or lower case, and with either line ending', () => {
    const expected = Uint8Array.from([0xab, ...Array.from({ length: 31 }, (_, i) => i + 16)])
    expect(parseFingerprint(sdp(line(hex('AB'))))).toEqual(expected)
    expect(parseFingerprint(sdp(line(hex('ab'))))).toEqual(expected)
    expect(parseFingerprint(sdp(line(hex('ab'), 'SHA-256')))).toEqual(expected)
    expect(parseFingerprint(sdp(line(hex('ab'))).replaceAll('\r', ''))).toEqual(expected)
  })

  it('may be repeated in each media section if it is identical', () => {
    expect(parseFingerprint(sdp(line(hex('ab')), 'm=application', line(hex('AB'))))?.[0]).toBe(0xab)
    expect(parseFingerprint(sdp(line(hex('ab')), 'm=application', line(hex('ac'))))).toBeUndefined()
  })

  it.each([
    ['another algorithm', line(`${hex('ac')}:${hex('ac')}`, 'sha-512')],
    ['an extra space', line(` ${hex('ac')}`)],
    ['a digit missing', line(hex('c'))],
    ['an indent', ` ${line(hex('ac'))}`],
  ])('is rejected if there is a second line with %s', (_, second) => {
    expect(parseFingerprint(sdp(line(hex('ab')), second))).toBeUndefined()
    expect(parseFingerprint(sdp(second, line(hex('ab'))))).toBeUndefined()
  })

  it.each([
    ['no fingerprint', sdp()],
    ['another algorithm', sdp(line(hex('ab'), 'sha-512'))],
    ['a fingerprint that is too short', sdp(line(hex('ab').slice(3)))],
    ['a fingerprint that is too long', sdp(line(`${hex('ab')}:00`))],
    ['a fingerprint that is not hexadecimal', sdp(line(hex('xy')))],
    ['a fingerprint in the middle of a line', sdp(`a=x ${line(hex('ab'))}`)],
  ])('is undefined if the description contains %s', (_, text) => {
    expect(parseFingerprint(text)).toBeUndefined()
  })
})
