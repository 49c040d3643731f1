// A study of plain Snowflake+ among 400 members, of which 80 are hostile. It shows why agreements
// do not use sampling.
//
// Members choose between two values, and the edge offers the second value to 15% of them. Hostile
// members respond with the first value to 40 targeted members, and with the second value to
// everyone else. In one variant, the edge also drops every response that carries the first value to
// a member that is not targeted.
//
//   node bench/snowflake.ts [attacks] [seed]

import { Random } from '../test/sim/random.ts'

const [MEMBERS, HOSTILE, TARGETS, PARTNERS] = [400, 80, 40, 64]
const [SAMPLE, TO_PREFER, TO_SUCCEED, TO_ACCEPT] = [20, 11, 15, 8]
/** The number of polls in 90 s, with four at a time and a timeout of 2 s. */
const POLLS = 180

/** Returns true if some honest members accept the first value while others accept the second. */
function snowflakeAcceptsTwo(random: Random, dropsAnswers: boolean): boolean {
  const ids = Array.from({ length: MEMBERS }, (_, id) => id)
  const honest = ids.slice(HOSTILE).map((id, at) => ({
    isTarget: at < TARGETS,
    partners: random.sample(ids.toSpliced(id, 1), PARTNERS),
    prefersFirst: at < TARGETS || !random.chance(0.15),
    successes: 0,
  }))

  for (let poll = 0; poll < POLLS; poll++) {
    for (const member of honest.filter(({ successes }) => successes < TO_ACCEPT)) {
      const sampled = random.sample(member.partners, SAMPLE)
      const first = sampled.filter(
        (id) => honest[id - HOSTILE]?.prefersFirst ?? member.isTarget,
      ).length
      const [received, second] = [dropsAnswers && !member.isTarget ? 0 : first, SAMPLE - first]
      if ((member.prefersFirst ? second : received) >= TO_PREFER) {
        member.prefersFirst = !member.prefersFirst
        member.successes = 0
      }

      member.successes =
        (member.prefersFirst ? received : second) >= TO_SUCCEED ? member.successes + 1 : 0
    }
  }

  const accepted = honest.filter(({ successes }) => successes === TO_ACCEPT)
  return new Set(accepted.map(({ prefersFirst }) => prefersFirst)).size === 2
}

const [attacks = 100, seed = 1] = process.argv.slice(2).map(Number)
const random = new Random(seed)
for (const dropsAnswers of [false, true]) {
  const forks = Array.from({ length: attacks }).filter(() =>
    snowflakeAcceptsTwo(random, dropsAnswers),
  ).length
  process.stdout.write(
    `edge drops answers: ${dropsAnswers}; two values accepted in ${forks} of ${attacks} attacks\n`,
  )
}
