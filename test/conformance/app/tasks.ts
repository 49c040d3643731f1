// The script of the compute worker, in pages and in processes.

import { serve } from '../../../client/features/compute/worker.ts'

serve({ square: (number: number) => number * number })
