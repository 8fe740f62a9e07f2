#include "server/handlers/recovery.h"

const char *kl_backup_refusal(enum kl_status status)
{
    return status != KL_BLOB_GEOGRAPHY
               ? kl_status_info(status)->text
               : "this cluster lacks the key of the backup, or the backup is of another "
                 "geography; import the recovery file of the cluster that made it, with that "
                 "cluster's seal";
}
