// Tests the TCP framing, address parsing and transport selection of Node peers.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { isOnLink, mayDial } from '../../../client/features/node/local-addresses.ts'
import { findGateway } from '../../../client/features/node/port-mapping.ts'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import {
  addressText,
  parseAbilities,
  parseAddress,
  parseTcpDescription,
  tcpLine,
  transportsBetween,
} from '../../../protocol/features/node/addresses.ts'
import { FrameReader, frameHeader } from '../../../protocol/features/node/frames.ts'
import { ADDRESSES_MAX } from '../../../protocol/features/node/limits.ts'

it('reads the same frames wherever the stream is split', async () => {
  const payloads = fc.array(fc.uint8Array({ maxLength: 300 }), { maxLength: 8 })
  const property = fc.property(payloads, fc.integer({ min: 1, max: 400 }), (all, size) => {
    const stream = Buffer.concat(
      all.flatMap((payload) => [frameHeader('bulk', payload.length), payload]),
    )
    const [reader, read] = [new FrameReader(300), [] as unknown[]]

    for (let at = 0; at < stream.length; at += size) {
      read.push(...reader.read(stream.subarray(at, at + size)))
    }

    expect(read).toEqual(all.map((payload) => ({ kind: 'bulk', payload })))
  })

  await fc.assert(property)
})

it('rejects an unknown frame kind or an excessive length as soon as it reads the header', () => {
  expect([...frameHeader('hello', 0x01_02_03)]).toEqual([3, 1, 2, 3])
  for (const header of [Uint8Array.of(8, 0, 0, 0), frameHeader('control', 65)]) {
    expect(() => [...new FrameReader(64).read(header)]).toThrow(WireError)
  }
})

it('parses and formats addresses, and rejects invalid ones', () => {
  for (const text of ['10.0.0.1:4000', '[2001:db8::1]:443', 'peer.example.com:1']) {
    expect(addressText(parseAddress(text) ?? { host: '', port: 0 })).toBe(text)
  }

  for (const text of ['host', 'host:0', 'host:65536', 'noid@host:1', '::1:80', 'a b:1', 7]) {
    expect(parseAddress(text)).toBeUndefined()
  }
})

it('reads only a limited number of TCP addresses from an SDP offer', () => {
  const addresses = Array.from({ length: 50 }, (_, i) => ({ host: '10.0.0.1', port: 2_000 + i }))
  const own = { token: 'ab'.repeat(32), punch: { host: '203.0.113.1', port: 12_345 }, addresses }
  expect(parseTcpDescription(`v=0\r\n${tcpLine(own)}`)).toEqual({
    ...own,
    addresses: addresses.slice(0, ADDRESSES_MAX),
  })
  expect(parseAbilities(tcpLine(own))).toEqual({ tcp: true, webrtc: false })
})

it('refuses to dial loopback addresses, metadata services, host names and system ports', () => {
  for (const host of [
    '127.0.0.2',
    '::1',
    '::ffff:127.0.0.2',
    '0.0.0.0',
    '::',
    '169.254.169.254',
    'localhost',
  ]) {
    expect(mayDial({ host, port: 6_379 }), host).toBe(false)
  }

  expect([22, 443, 4_000].map((port) => mayDial({ host: '192.168.1.2', port }))).toEqual([
    false,
    true,
    true,
  ])
})

it('accepts mDNS senders only from the subnet of a local interface', () => {
  expect(['127.0.0.1', '8.8.8.8'].map(isOnLink)).toEqual([true, false])
})

it('tries transports in the documented order, ending with the relay', () => {
  const [node, browser] = [
    { tcp: true, webrtc: true },
    { tcp: false, webrtc: true },
  ]
  expect(transportsBetween(node, node)).toEqual(['tcp', 'tcp-punched', 'webrtc', 'relay'])
  expect(transportsBetween(browser, node)).toEqual(['webrtc', 'relay'])
  expect(transportsBetween({ tcp: true, webrtc: false }, browser)).toEqual(['relay'])
})

it.each([
  [
    'Linux',
    'Iface\tDestination\tGateway\ntun0\t00000000\t00000000\t0001\neth0\t00000000\t0101A8C0\t0003\n',
  ],
  ['macOS', 'Destination  Gateway\ndefault      link#17\ndefault      192.168.1.1   UGScg  en0\n'],
  ['Windows', '   0.0.0.0      0.0.0.0   192.168.1.1   192.168.1.20   25\r\n'],
])('reads the default gateway from the routing table of %s', (_system, table) => {
  expect(findGateway(table)).toBe('192.168.1.1')
})
