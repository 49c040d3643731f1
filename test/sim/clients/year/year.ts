// Plays a year in the life of a team, and checks that nothing is lost and that nothing ages.
//
// People write the same mail and make the same edits in every month. The months in the middle also
// have incidents, such as holidays, lost devices and evictions. The second month and the last one
// have none, so any difference between their costs comes from what the year has left behind.

import type { LongRunOptions, LongRunResult } from '../../../support/long-run.ts'
import { DAY, startTeam } from '../team.ts'
import { compareMonths, type Month } from './allowances.ts'
import { CostMeter, measureMemory } from './costs.ts'
import { EditLedger } from './edit-ledger.ts'
import { MailLedger } from './mail-ledger.ts'
import { Office } from './office.ts'

/** The team works on one day of each week, which keeps a year affordable. */
const WEEK_DAYS = 7
const MONTH_DAYS = 365 / 12
/** The work repeats with this period, and so costs are measured over it. */
const MEASURED_DAYS = 4 * WEEK_DAYS
const MAIL_TTL_MAX_DAYS = 30
/** One bug can break a rule thousands of times. */
const FAULTS_PER_RULE = 3

/**
 * With so few working days, logs would otherwise still be filling up for the first time in the
 * second month.
 */
const SETTINGS = { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4 }

interface YearOptions extends LongRunOptions {
  readonly people: number
  readonly months: number
}

export async function playYear({
  people,
  months,
  seed,
  print,
  isBrief,
}: YearOptions): Promise<LongRunResult> {
  if (months < 3) {
    throw new RangeError('comparing the second month with the last needs at least three months')
  }

  const team = await startTeam({ seed, vars: SETTINGS })
  const faults: string[] = []
  const report = (rule: string, what: string) => {
    team.count(`broken: ${rule}`)
    if ((team.counts[`broken: ${rule}`] ?? 0) <= FAULTS_PER_RULE) {
      faults.push(`day ${Math.floor(team.world.passedMs / DAY)}: ${rule}: ${what}`)
    }
  }

  const mail = new MailLedger(team, report)
  const ledgers = { mail, edits: new EditLedger(team, report), installations: [] }
  const office = new Office(team, people, ledgers)
  await office.setUp()

  const lastDay = (month: number) => Math.round(month * MONTH_DAYS)
  const calmFromDay = lastDay(months - 2)
  const measured: Month[] = []
  let day = 0

  for (let month = 1; month <= months; month++) {
    const isMeasured = month === 2 || month === months
    let meter: CostMeter | undefined

    for (; day < lastDay(month); day += WEEK_DAYS) {
      if (isMeasured && day >= lastDay(month) - MEASURED_DAYS) {
        meter ??= new CostMeter(team, office.workplaces)
      }

      const work = team.world.random(`work ${day % MEASURED_DAYS}`)
      const hasIncident = month > 2 && day < calmFromDay
      await office.playDay({ day, work, calmFromDay: hasIncident ? calmFromDay : undefined })
      meter?.sampleStorage()
    }

    if (meter !== undefined) {
      const costs = meter.finish()
      const inventory = await office.takeInventory()
      const veterans = office.workplaces.filter(({ habits }) => habits.isVeteran)
      costs['bytes of memory'] = await measureMemory(team, veterans)
      measured.push({ costs, inventory })
    }

    print(
      `month ${month} of ${months}: ${team.counts['mail sent']} messages, ${team.counts.edits} edits, ${faults.length} faults`,
    )
  }

  // Everyone returns twice to exchange what is left, and again when all mail is past its deadline.
  for (const days of [0, 1, MAIL_TTL_MAX_DAYS + 1]) {
    await office.playDay({ day: day + days })
  }

  mail.checkOutcomes(ledgers.installations)

  const [early, late] = measured as [Month, Month]
  print(`content: ${JSON.stringify(early.inventory)} → ${JSON.stringify(late.inventory)}`)

  for (const { isExplained, summary } of compareMonths(early, late, office.workplaces)) {
    print(summary)
    if (!isExplained && !isBrief) {
      faults.push(`costs have grown: ${summary}`)
    }
  }

  return { faults, counts: Object.fromEntries(Object.entries(team.counts).sort()) }
}
