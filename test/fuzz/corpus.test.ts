// Replays the committed fuzzing corpus, and checks that no decoder has been left out of fuzzing.

import { describe, expect, it } from 'vitest'
import { Reader } from '../../protocol/core/base/formats/bytes.ts'
import { read, trackedFiles } from '../../scripts/repository/repository-files.ts'
import { checkDecoder } from '../support/decoder.ts'
import { byName, FEATURES, lineOf, loadDecoders, readCorpus, readList } from './corpus.ts'
import { NOT_FUZZED } from './not-fuzzed.ts'

/** Matches code that reads bytes itself, or describes a binary format. */
const READS_BYTES =
  /new (?:Reader|DataView|FrameSplitter)\(|\bt\.(?:union|record|list|decode|tryDecode)\(|= (?:union|record)\(/
/** Matches an exported function whose name says that it is a decoder. */
const DECODER =
  /^export (?:async )?(?:function\*?|const) ((?:decode|tryDecode|parse|read|unpack)(?:[A-Z]\w*)?)\b/gm

describe('the fuzzing corpus', () => {
  it.each(FEATURES)('passes the checks for every decoder of %s', async (feature) => {
    const decoders = byName(await loadDecoders(feature))
    const withoutValidInput = new Set(decoders.keys())

    for (const entry of readCorpus(feature)) {
      const [name, input] = entry
      expect([...decoders.keys()], 'The corpus names a decoder that does not exist').toContain(name)
      const value = await checkDecoder(decoders.get(name)!, input).catch((cause) => {
        throw new Error(`This input fails: ${lineOf(entry)}`, { cause })
      })
      if (value !== undefined) {
        withoutValidInput.delete(name)
      }
    }

    // A change of format makes the old inputs invalid, and the fuzzer may never find a valid one by
    // itself.
    expect([...withoutValidInput], 'Add an input that these decoders accept').toEqual([])
  })
})

describe('the list of decoders', () => {
  it('includes all code that reads bytes, unless there is a reason not to fuzz it', async () => {
    const listedIn = new Map<string, string>()
    for (const feature of FEATURES) {
      for (const [file, decoders] of Object.entries(await loadDecoders(feature))) {
        listedIn.set(file, [readList(feature), ...Object.keys(decoders)].join(' '))
      }
    }

    const exempt = new Set(Object.values(NOT_FUZZED).flat())
    const forgotten = trackedFiles()
      .filter(
        (path) =>
          /^(?:client|durable-objects|protocol|workers)\/.*\.ts$/.test(path) && !exempt.has(path),
      )
      .flatMap((path) => {
        const [source, list = ''] = [read(path), listedIn.get(path)]
        const names = path.startsWith('protocol/')
          ? [...source.matchAll(DECODER)].map(([, name]) => name)
          : []
        const missing = names
          .filter((name) => !new RegExp(`\\b${name}\\b`).test(list))
          .map((name) => `${path}#${name}`)

        return list === '' && READS_BYTES.test(source)
          ? [path]
          : missing.filter((name) => !exempt.has(name))
      })

    expect(
      forgotten,
      'These are not fuzzed. See "Adding a decoder" in test/fuzz/README.md',
    ).toEqual([])
  })
})

describe('the checks of a decoder', () => {
  const input = Uint8Array.of(1, 2)

  it('treat a WireError as a rejection', async () => {
    expect(await checkDecoder((bytes) => new Reader(bytes).u32(), input)).toBeUndefined()
  })

  it.each([
    [
      'throws another error',
      (bytes: Uint8Array) => new DataView(bytes.buffer).getUint32(0),
      RangeError,
    ],
    [
      'ignores the offset of a view',
      (bytes: Uint8Array) => new DataView(bytes.buffer).getUint8(0),
      'outside',
    ],
    ['modifies its input', (bytes: Uint8Array) => bytes.fill(0).length, 'modified'],
  ])('fail if it %s', async (_what, decoder, error) => {
    await expect(checkDecoder(decoder, input)).rejects.toThrow(error)
  })
})
