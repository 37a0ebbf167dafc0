# batchtools' first example, with the template for Slurm that it ships. One of the three jobs fails.
library(batchtools)

registry <- makeRegistry("registry")
registry$cluster.functions <- makeClusterFunctionsSlurm("slurm-simple")

batchMap(function(x) if (x == 1) stop("not this one") else x^2, x = 1:3)
submitJobs(resources = list(walltime = 300, ncpus = 1, memory = 512))
waitForJobs(sleep = 1)

cat("sum:", reduceResults(`+`, findDone()), "errors:", nrow(findErrors()), "expired:", nrow(findExpired()), "\n")
