// Calls a member with the generated client. The arguments are its URL, a token, and an error of a later release.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"

	kenger "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func must[T any](result T, _ *http.Response, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func main() {
	settings := kenger.NewConfiguration()
	settings.Servers = kenger.ServerConfigurations{{URL: os.Args[1]}}
	client := kenger.NewAPIClient(settings)
	ctx := context.WithValue(context.Background(), kenger.ContextAccessToken, os.Args[2])

	address := kenger.NodeAddress{Ns: "web", Host: "127.0.0.1", Port: 1}
	heartbeat := client.HeartbeatAPI.Heartbeat(ctx).Heartbeat(kenger.NodeAddressAsHeartbeat(&address))
	_, _, err := heartbeat.Execute()
	failure := err.(*kenger.GenericOpenAPIError).Model().(kenger.ApiErrorWithErrorDetails)
	fmt.Println("error", failure.Code, failure.Error)

	node := kenger.NodeRegister{Ns: address.Ns, Host: address.Host, Port: address.Port}
	node.SetMetadata(map[string]string{"version": "v1"})
	fmt.Println("registered", must(client.NodeAPI.NodeRegister(ctx).NodeRegister(node).Execute()).Data.Status)
	fmt.Println("heartbeat", must(heartbeat.Execute()).Data.HeartbeatAck.TtlSeconds)
	batch := kenger.HeartbeatBatchAsHeartbeat(kenger.NewHeartbeatBatch([]kenger.NodeAddress{address}))
	fmt.Println("batch", must(heartbeat.Heartbeat(batch).Execute()).Data.HeartbeatBatchAck.Nodes[0].Result)

	listed := must(client.NodeAPI.NodeList(ctx).Ns("web").Execute()).Data[0]
	fmt.Println("listed", listed.Port, listed.GetMetadata()["version"])
	fmt.Println("synced", must(client.SyncAPI.Sync(ctx).Ns("web").Execute()).Data["web"].Nodes[0].Port)

	entry := kenger.ConfigAdd{Key: "limit", Value: 5, ValueType: "int"}
	fmt.Println("added", must(client.ConfigAPI.ConfigAdd(ctx).ConfigAdd(entry).Execute()).Data.Value)
	change := kenger.ConfigUpdate{Value: 6}
	change.SetKey("limit")
	fmt.Println("updated", must(client.ConfigAPI.ConfigUpdate(ctx).ConfigUpdate(change).Execute()).Data.Value)

	if err := json.Unmarshal([]byte(os.Args[3]), &failure); err != nil {
		panic(err)
	}
	fmt.Println("later", failure.Error)
}
