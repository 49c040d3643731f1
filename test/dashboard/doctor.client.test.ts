// Tests which STUN servers the doctor queries, and how it formats its report.

import { describe, expect, it } from 'vitest'
import {
  describeVerdict,
  type Finding,
  findingText,
  shortAddress,
} from '../../client/core/doctor/finding.ts'
import { stunUrls } from '../../protocol/core/webrtc/paths/nat.ts'

describe('doctor: STUN servers', () => {
  it('queries each STUN server and each UDP TURN server once', () => {
    const servers = [
      { urls: 'stun:stun.example' },
      {
        urls: [
          'stun:stun.example:3478',
          'turn:turn.example:80?transport=udp',
          'turn:[2001:db8::1]:3478',
        ],
      },
      {
        urls: [
          'turn:turn.example:80?transport=tcp',
          'turns:turn.example:443',
          'stuns:stun.example',
        ],
      },
    ]

    expect(stunUrls(servers)).toEqual([
      'stun:stun.example:3478',
      'stun:turn.example:80',
      'stun:[2001:db8::1]:3478',
    ])
  })
})

describe('doctor: report', () => {
  it('redacts part of every IP address in the report', () => {
    expect(shortAddress('203.0.113.7')).toBe('203.0.x.x')
    expect(shortAddress('2001:db8:1:2::7')).toBe('2001:db8:…')
    expect(shortAddress('0c1b.local')).toBe('hidden')
    const what = 'seen at 203.0.113.7 and 2001:db8:1:2::7, at 10:15:30'
    const finding = {
      id: 'udp',
      title: 'UDP',
      state: 'ok',
      what,
      advice: 'not 198.51.100.20',
    } as const

    const report = findingText(finding)
    for (const whole of ['203.0.113.7', '2001:db8:1:2::7', '198.51.100.20']) {
      expect(report).not.toContain(whole)
    }

    expect(report).toContain('[ok] UDP: seen at 203.0.x.x and 2001:db8:…')
  })

  it('the overall verdict is determined by the worst finding', () => {
    const of = (id: string, state: 'ok' | 'warn' | 'bad') => ({ id, title: id, state, what: 'x' })
    const verdictOf = (findings: Finding[]) => describeVerdict('This browser', findings)
    expect(verdictOf([of('health', 'bad')])).toContain('not healthy')
    expect(verdictOf([of('edge', 'ok')])).toContain('everything')
    expect(verdictOf([of('edge', 'ok'), of('nat', 'warn')])).toContain('warnings')
    expect(verdictOf([of('nat', 'warn'), of('udp', 'bad')])).toContain('has problems')
    expect(verdictOf([of('udp', 'bad'), of('socket', 'bad')])).toContain('cannot connect')
    expect(verdictOf([of('edge', 'bad'), of('socket', 'bad')])).toContain('cannot reach the edge')
    expect(verdictOf([of('edge', 'bad'), of('socket', 'ok')])).toContain('the edge refuses it')
  })
})
