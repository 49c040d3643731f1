// The process that measures one scenario for scripts/cost.ts.

import { SCENARIOS, type Scenario } from './scenarios.ts'
import { Simulation } from './simulation.ts'

const [name = '', pace = ''] = process.argv.slice(2)
const scenario = SCENARIOS[name] as Scenario
{
  await using simulation = await Simulation.start(scenario, JSON.parse(pace))
  const measurement = await scenario.run(simulation)
  await new Promise((resolve) => process.send?.(measurement, resolve))
}
process.exit()
