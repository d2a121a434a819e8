// A sustained load of 10,000 messages a second, followed by restarts and a kill under that load.
import { test } from 'tap'
import { chooseCases } from './form.js'
import { loadCluster } from './steady-cluster.js'
import { loadDeployment } from './steady-deployment.js'

const cases = {
  'a deployment loses, repeats and refuses nothing, and its memory is flat': loadDeployment,
  'a steady load neither fills a small heap nor loses a message': loadCluster,
}

for (const [title, check] of chooseCases(Object.entries(cases))) test(title, check)
