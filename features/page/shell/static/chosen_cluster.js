// The variables that put a copied command on this cluster. `mesos-actor page` serves its own in place of this file.

export const VARIABLES = "";
