// Tests the valid values, defaults and error messages of each type of setting.

import { describe, expect, it } from 'vitest'
import { parseEdges } from '../../../protocol/core/edge/settings/edge-list.ts'
import {
  isAllowed,
  isAsn,
  isCountry,
  isOrigin,
  parseFilterList,
  parseOrigins,
} from '../../../protocol/core/edge/settings/filter-lists.ts'
import {
  integer,
  json,
  oneOf,
  secret,
  text,
} from '../../../protocol/core/edge/settings/setting-types.ts'

describe('setting types', () => {
  it('an integer setting accepts whole numbers in its range, or uses the default', () => {
    const setting = integer('how many', { default: 5, min: 0, max: 9 })
    expect([undefined, '', 0, '0', '9', 7].map((given) => setting.read('MANY', given))).toEqual([
      5, 5, 0, 0, 9, 7,
    ])

    for (const wrong of ['10', -1, '1.5', 'many', ' ', 'NaN']) {
      if (wrong === ' ') {
        expect(setting.read('MANY', wrong)).toBe(0)
      } else {
        expect(() => setting.read('MANY', wrong)).toThrow(
          new RangeError(`MANY must be a whole number from 0 to 9, not ${wrong}`),
        )
      }
    }
  })

  it('a choice setting accepts only its listed words', () => {
    const setting = oneOf('who', { words: ['admin', 'open'], default: 'admin' })
    expect([undefined, '', 'open'].map((given) => setting.read('VIEW', given))).toEqual([
      'admin',
      'admin',
      'open',
    ])

    for (const wrong of ['Open', 'toString', 'both']) {
      expect(() => setting.read('VIEW', wrong)).toThrow(
        new RangeError(`VIEW must be one of admin, open, not ${wrong}`),
      )
    }
  })

  it('a text setting applies its parser to both the configured value and the default', () => {
    const setting = text('pairs', {
      default: '1,2',
      requirement: 'must be pairs',
      parse: (given) => (given.includes(',') ? given.split(',') : undefined),
    })
    expect(setting.read('PAIRS', undefined)).toEqual(['1', '2'])
    expect(setting.read('PAIRS', ' 3,4 ')).toEqual(['3', '4'])
    expect(() => setting.read('PAIRS', '5')).toThrow('PAIRS must be pairs, not 5')
  })

  it('a JSON setting also accepts a table from the configuration file', () => {
    const setting = json('edges', {
      default: [],
      shown: 'none',
      requirement: 'is no list of edges',
      parse: parseEdges,
    })
    const edges = [{ url: 'https://edge.example' }]
    expect(setting.read('EDGES', '')).toEqual([])
    expect(setting.read('EDGES', JSON.stringify(edges))).toEqual(edges)
    expect(setting.read('EDGES', edges as unknown as string)).toEqual(edges)
    expect(() => setting.read('EDGES', '[')).toThrow('EDGES is not JSON')
    expect(() => setting.read('EDGES', '{}')).toThrow('EDGES is no list of edges')
  })

  it('a secret setting has its own parser, which does not show the value', () => {
    const setting = secret('of passes', (name, given) => {
      if (given === '') {
        throw new RangeError(`${name} is not set`)
      }

      return given
    })

    expect(setting.isSecret).toBe(true)
    expect(setting.read('SECRET', 'abc')).toBe('abc')
    expect(() => setting.read('SECRET', undefined)).toThrow('SECRET is not set')
  })
})

describe('lists', () => {
  it('a filter list is either an allow-list or a deny-list, and cannot mix the two', () => {
    const only = parseFilterList('DE, FR', isCountry)
    const except = parseFilterList('!DE,!FR', isCountry)
    const any = parseFilterList(' ', isCountry)
    if (only === undefined || except === undefined || any === undefined) {
      throw new Error('all three lists should have been parsed')
    }

    const names = ['DE', 'US', undefined]
    expect(names.map((name) => isAllowed(only, name))).toEqual([true, false, false])
    expect(names.map((name) => isAllowed(except, name))).toEqual([false, true, true])
    expect(names.map((name) => isAllowed(any, name))).toEqual([true, true, true])

    for (const wrong of ['DE,!FR', 'de', 'Germany', '!!DE', '!']) {
      expect(parseFilterList(wrong, isCountry)).toBeUndefined()
    }

    expect(parseFilterList('!64496,!13335', isAsn)?.names).toEqual(new Set(['64496', '13335']))

    for (const wrong of ['AS64496', '0', '-1', '1e3']) {
      expect(parseFilterList(wrong, isAsn)).toBeUndefined()
    }
  })

  it('a list of origins accepts origins only in the form that browsers send', () => {
    for (const good of [
      'https://app.example',
      'http://localhost:8787',
      'http://[::1]:8080',
      'https://a_b.c',
      'https://a.b:80',
    ]) {
      expect(isOrigin(good), good).toBe(true)
    }

    for (const bad of [
      'https://app.example/',
      'app.example',
      '*',
      'https://',
      'ftp://a',
      'https://A.example',
      'null',
      // Browsers omit the default port of a scheme.
      'https://app.example:443',
      'http://app.example:80',
      'https://app.example:65536',
    ]) {
      expect(isOrigin(bad), bad).toBe(false)
    }

    expect(parseOrigins('https://a.example, https://b.example')).toEqual(
      new Set(['https://a.example', 'https://b.example']),
    )
    expect(parseOrigins('https://a.example,*')).toBeUndefined()
  })

  it('a list of edges accepts valid edges, and refuses unknown fields', () => {
    expect(parseEdges([{ url: 'https://a.example', region: 'weur', weight: 2 }])).toHaveLength(1)
    for (const wrong of [
      [{ url: 'https://a.example/path' }],
      [{ url: 'https://a.example', weight: 0 }],
      [{ url: 'https://a.example', weight: Number.POSITIVE_INFINITY }],
      [{ url: 'https://a.example', regoin: 'weur' }],
      [{ url: 'https://a.example', region: 'europe' }],
      [{ region: 'weur' }],
      [null],
      ['https://a.example'],
      { url: 'https://a.example' },
    ]) {
      expect(parseEdges(wrong)).toBeUndefined()
    }
  })
})
