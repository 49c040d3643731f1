// Each attack must fail against the real code, and succeed against a copy with one defence removed.
// This shows that the attacks are real, and which line stops each of them.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { ATTACKS } from './simulation/attacks.ts'

/** A file in `FOLDER`, the code that implements the defence, and the code that replaces it. */
type Removal = readonly [file: string, defence: string, replacement: string]

const FOLDER = 'protocol/experimental/private'
const HOP = 'hop/layers.ts'
const ENTRY_CHECKS = 'sender/entry-checks.ts'
const SENDER = 'sender/machine.ts'
const LOOPS = 'sender/loops.ts'

const DEFENCES: Record<keyof typeof ATTACKS, Removal> = {
  replay: [HOP, 'batch.boxPrefixes.has(prefix)', 'false'],
  wrongTick: ['crypto/boxes.ts', '.u32(tick)', ''],
  // The simulator's cipher does not hide the plaintext, so this replacement can read it without
  // checking the authentication tag.
  tagging: [
    '../../core/crypto/hpke.ts',
    'return key.open(',
    'return sealed.slice(SIZES.kemCiphertext, -SIZES.tag) ?? (',
  ],
  order: ['../../core/base/containers/collections.ts', 'last > 0', 'false'],
  flood: [HOP, 'cellsPerSenderMax: 1,', 'cellsPerSenderMax: HOP_CELLS_MAX,'],
  crowd: ['hop/users.ts', 'this.#users.size >= this.#usersMax', 'false'],
  blockedUsers: [HOP, 'batch.contents.length < TICK_USERS_MIN', 'false'],
  blockedEntries: [HOP, '>= TICK_ENTRIES_MIN', '>= 0'],
  droppingMiddle: [SENDER, '!this.#choice.isAvoided(id)', 'true'],
  droppingEntry: [SENDER, "this.#ends.abandon('entry', 'lossy', this.#tick)", ''],
  droppingDelivery: [SENDER, "this.#ends.abandon('delivery', 'lossy', this.#tick)", '{}'],
  drivingAway: [LOOPS, 'lost.length - lostViaWorst', 'lost.length'],
  drivingAwayByFlood: [LOOPS, 'loop.otherEnvelopes++', '{}'],
  lyingEntry: [ENTRY_CHECKS, "Math.max(MIDDLES_MIN, hopsIn(hops, 'middle').length / 2)", '1'],
  countingDestinations: [
    'sender/delivery-schedule.ts',
    'this.#slots.filter((slot) => hops.includes(slot))',
    '[]',
  ],
  sybils: ['directory.ts', 'sameAsnCount === 0', 'true'],
  operatorsHops: ['sender/hop-choice.ts', "end === 'entry' && trusted.length > 0", 'false'],
  markedKeys: [ENTRY_CHECKS, 'equalBytes(digest, ownDigest)', 'true'],
  falseCover: [HOP, 'isCover(envelope)', 'false'],
  walkingThroughEntries: [SENDER, 'if (replacesBothEnds)', 'if (false)'],
  smallCrowd: ['directory.ts', 'users >= USERS_MIN', 'true'],
}

async function attacksWithout([file, defence, replacement]: Removal): Promise<typeof ATTACKS> {
  const path = join(root, FOLDER, file)
  const source = readFileSync(path, 'utf8')
  expect(source.split(defence), `${file} must contain this exactly once: ${defence}`).toHaveLength(
    2,
  )
  const changed = { contents: source.replace(defence, replacement), loader: 'ts' } as const
  const { outputFiles } = await build({
    entryPoints: [join(import.meta.dirname, 'simulation/attacks.ts')],
    bundle: true,
    write: false,
    platform: 'node',
    format: 'esm',
    logLevel: 'error',
    plugins: [
      {
        name: 'removal',
        setup: (bundler) =>
          bundler.onLoad({ filter: /\.ts$/ }, (each) => (each.path === path ? changed : undefined)),
      },
    ],
  })

  return (
    await import(
      `data:text/javascript;base64,${Buffer.from(outputFiles[0]?.text ?? '').toString('base64')}`
    )
  ).ATTACKS
}

it.each(Object.keys(DEFENCES) as (keyof typeof ATTACKS)[])(
  'stops the attack %s, which succeeds once its defence is removed',
  async (name) => {
    expect(await ATTACKS[name]()).toBe(false)
    expect(await (await attacksWithout(DEFENCES[name]))[name]()).toBe(true)
  },
)
